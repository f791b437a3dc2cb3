#!/usr/bin/env bash
# Builds a Debian package, or an rpm: package.sh [--rpm] [--arm64] [PROGRAM]
# PROGRAM is a build of shoal; default: builds one with the profile `release`. The package also has the shoal-supervisor
# and the THIRD-PARTY-LICENSES beside it.
# Leaves the package, its digest and install.sh in target/package (or PACKAGE_DIR), so that install.sh can download
# from a copy of this directory. Prints the package's path.
# The package is for this machine's architecture. With --arm64, another machine builds it for arm64.
# VERSION=… overrides the version, MAINTAINER=… names the maintainer of the deb, and COMPRESSION=none saves half a minute.
set -euo pipefail
umask 022

kind=deb
[ "${1:-}" != --rpm ] || { kind=rpm; shift; }
machine=$(uname -m)
[ "${1:-}" != --arm64 ] || { machine=aarch64; shift; }
[ $# -le 1 ] && [[ ${1:-} != -* ]] || { echo "usage: package.sh [--rpm] [--arm64] [PROGRAM]" >&2; exit 2; }
program=${1:+$(realpath "$1")}
cd "$(dirname "$0")/.."
. deploy/deps.sh
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
. deploy/cross.sh
if [ -z "$program" ]; then
    build release --bin shoal --bin shoal-supervisor
    deploy/licenses.sh >"$programs/THIRD-PARTY-LICENSES"
    program=$programs/shoal
fi
program() { $emulator "$program" "$@"; }
built=$(program --version </dev/null 2>/dev/null) || built=
[[ $built == "shoal "* ]] || { echo "package: $program is no build of shoal for $machine" >&2; exit 1; }
supervisor=$(dirname "$program")/shoal-supervisor
if ! build=$($emulator "$supervisor" build-id 2>/dev/null) || [ "$build" != "$(program build-id 2>/dev/null)" ]; then
    echo "package: warning: there is no $supervisor of the same build, so each container will take more memory." >&2
    supervisor=
fi
version=${VERSION:-${built#shoal }}
out=${PACKAGE_DIR:-target/package}
root=$work/root
manual=$work/manual
mkdir -p "$root" "$manual" "$out"

# The newest version of glibc that the program names. The loader demands it even for a weak symbol.
have readelf || install_packages binutils >&2
glibc=$(readelf --version-info --wide "$program" ${supervisor:+"$supervisor"} | sed -n 's/.*Name: GLIBC_\([0-9.]*\).*/\1/p' | sort -V | tail -n1)
# The oldest system that docs/install.md names for this kind of package.
case $kind in deb) oldest=(2.36 "Debian 12") ;; rpm) oldest=(2.34 "RHEL 9") ;; esac
if [ "$(printf '%s\n' "$glibc" "${oldest[0]}" | sort -V | tail -n1)" != "${oldest[0]}" ]; then
    echo "package: warning: this build needs glibc $glibc, so it does not install on ${oldest[1]}, which has ${oldest[0]}." >&2
    echo "package: for such hosts, run this script on ${oldest[1]}, for example in a container or a virtual machine." >&2
fi

# --- The files of both packages

put() { install -D -m "$1" "$2" "$root$3"; }
put 755 "$program" /usr/bin/shoal
[ -z "$supervisor" ] || put 755 "$supervisor" /usr/lib/shoal/shoal-supervisor
# A debug build consists mostly of symbols.
"${binutils}strip" "$root/usr/bin/shoal" ${supervisor:+"$root/usr/lib/shoal/shoal-supervisor"} 2>/dev/null || true
licenses=$(dirname "$program")/THIRD-PARTY-LICENSES
[ ! -e "$licenses" ] || put 644 "$licenses" /usr/share/shoal/THIRD-PARTY-LICENSES
put 644 deploy/package/shoal.service /usr/lib/systemd/system/shoal.service
put 644 deploy/package/shoal-shutdown.service /usr/lib/systemd/system/shoal-shutdown.service
put 644 deploy/package/00-shoal.network /usr/lib/systemd/network/00-shoal.network
put 644 deploy/package/90-shoal.conf /usr/lib/NetworkManager/conf.d/90-shoal.conf
put 644 deploy/package/daemon.toml /etc/shoal/daemon.toml
put 644 deploy/prometheus/alerts.yml /usr/share/shoal/alerts.yml
put 644 deploy/prometheus/dashboard.json /usr/share/shoal/dashboard.json
for file in proto/shoal/v1/*.proto; do put 644 "$file" "/usr/share/shoal/$file"; done

program manual "$manual"
gzip -9n "$manual"/*.1
for page in "$manual"/*.1.gz; do put 644 "$page" "/usr/share/man/man1/$(basename "$page")"; done
put 644 "$manual/shoal.bash" /usr/share/bash-completion/completions/shoal
put 644 "$manual/shoal.fish" /usr/share/fish/vendor_completions.d/shoal.fish

# --- The rest, which differs

# libraries ARCHITECTURE: prints the oldest packages that have all symbols which the program uses.
libraries() {
    have dpkg-shlibdeps || install_packages dpkg-dev >&2
    # It runs only in the directory of a source package.
    mkdir "$work/debian" && touch "$work/debian/control"
    (cd "$work" && DEB_HOST_ARCH=$1 dpkg-shlibdeps --warnings=0 -O root/usr/bin/shoal \
        ${supervisor:+root/usr/lib/shoal/shoal-supervisor}) | sed -n 's/^shlibs:Depends=//p'
}

package_deb() {
    local architecture libraries
    architecture=$([ -n "$target" ] && echo arm64 || dpkg --print-architecture)
    put 644 "$manual/_shoal" /usr/share/zsh/vendor-completions/_shoal
    put 644 deploy/package/copyright /usr/share/doc/shoal/copyright
    mkdir "$root/DEBIAN"
    libraries=$(libraries "$architecture")
    install -m 755 deploy/package/{preinst,postinst,prerm,postrm} "$root/DEBIAN"
    (cd "$root" && find etc -type f -printf '/%p\n') >"$root/DEBIAN/conffiles"
    (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
    cat >"$root/DEBIAN/control" <<CONTROL
Package: shoal
Version: $version
Architecture: $architecture
Maintainer: ${MAINTAINER:-The Shoal authors}
Installed-Size: $(du -sk "$root" | cut -f1)
Depends: ${glibc:+libc6 (>= $glibc), }$libraries, ca-certificates, init-system-helpers, kmod
Recommends: apparmor, restic
Section: admin
Priority: optional
Description: containers and networks over many hosts
 Shoal runs containers on a group of Linux hosts. It places them, restarts
 them, connects them over private networks and gives them names. Its commands
 and flags are Docker's.
CONTROL
    package=shoal_${version}_$architecture.deb
    dpkg-deb --root-owner-group -Z"${COMPRESSION:-xz}" --build "$root" "$out/$package" >/dev/null
}

package_rpm() {
    have rpmbuild || install_packages rpm >&2
    # For its checks of the host.
    put 755 deploy/install.sh /usr/lib/shoal/install.sh
    put 644 "$manual/_shoal" /usr/share/zsh/site-functions/_shoal
    put 644 LICENSE /usr/share/licenses/shoal/LICENSE
    package=shoal-$version-1.$machine.rpm
    # rpmbuild finds the libraries that the program needs.
    rpmbuild --quiet -bb --target "$machine" --define "_topdir $work/rpm" --define "_rpmdir $(realpath "$out")" \
        --define "_rpmfilename $package" --define "staged $root" --define "preinst $PWD/deploy/package/preinst" \
        --define "shoal_version $version" \
        ${COMPRESSION:+--define "_binary_payload w.ufdio"} deploy/package/shoal.spec >/dev/null
}

package_$kind
cp deploy/install.sh "$out"
(cd "$out" && shopt -s nullglob && sha256sum -- *.deb *.rpm >SHA256SUMS)
echo "$out/$package"
