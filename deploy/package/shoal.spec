# package.sh --rpm sets the macros staged (the directory of the files), preinst (that script's path) and shoal_version.
Name: shoal
Version: %{shoal_version}
Release: 1
Summary: Containers and networks over many hosts
License: Apache-2.0
Requires: ca-certificates, kmod, systemd
# Since RHEL 10, it has br_netfilter.
Recommends: kernel-modules-extra

# The files are packed as they are.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

%description
Shoal runs containers on a group of Linux hosts. It places them, restarts them,
connects them over private networks and gives them names. Its commands and
flags are Docker's.

%install
cp -a %{staged}/. %{buildroot}
# An upgrade keeps changed settings.
find %{buildroot} -type f -printf '/%%P\n' | sed 's,^/etc/,%%config(noreplace) /etc/,' >files

%files -f files
%defattr(-, root, root)
%dir /etc/shoal
%dir /usr/lib/shoal
%dir /usr/share/licenses/shoal
%dir /usr/share/shoal
%dir /usr/share/shoal/proto
%dir /usr/share/shoal/proto/shoal
%dir /usr/share/shoal/proto/shoal/v1

# The argument of each script says how many versions of the package are installed when it has ended.

%pre -f %{preinst}

%post
[ "$1" != 1 ] || systemctl --quiet enable shoal || :
if [ -d /run/systemd/system ]; then
    /usr/lib/shoal/install.sh --check || :
    systemctl daemon-reload || :
    # They must know that Shoal's links are not theirs, before the daemon creates one.
    ! systemctl --quiet is-active systemd-networkd || networkctl reload || :
    ! systemctl --quiet is-active NetworkManager || systemctl reload NetworkManager || :
    # After an upgrade, the new daemon takes over the running containers.
    if ! shoal config check >/dev/null; then
        echo "shoal: the daemon was not restarted. Correct its settings, and run: systemctl restart shoal" >&2
    elif systemctl --quiet is-enabled shoal || systemctl --quiet is-active shoal; then
        systemctl restart shoal || :
    fi
fi

%preun
[ "$1" = 0 ] || exit 0
systemctl --quiet disable shoal || :
[ ! -d /run/systemd/system ] || systemctl stop shoal shoal-shutdown || :
echo "shoal: the containers of this host keep running. An installation takes them over again."

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :
