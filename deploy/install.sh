#!/bin/sh
# Installs Shoal on this Debian host, or upgrades it: install.sh [--package FILE.deb | --program FILE | --from URL]
# Default: the highest version next to this script, or in a copy of the source, in target/package. --program packages a
# build of shoal first.
# --from downloads from a copy of target/package, and checks the digest:
#     curl -fsS URL/install.sh | sh -s -- --from URL
# It can run again at any time. Containers keep running. install.sh --check only checks the host, on any Linux.
# install.sh --check FILE.deb also checks that package, and installs nothing.
# In a cluster, it refuses to skip a release. To upgrade all managers together, and then the workers, add --skip-releases.
set -eu

fail() { echo "install: $*" >&2; exit 1; }
have() { command -v "$1" >/dev/null 2>&1; }

settings=/etc/shoal/daemon.toml
# setting NAME DEFAULT: prints a setting that is a text or a number.
setting() { sed -nE "s/^\s*$1\s*=\s*([\"']([^\"']*)|([0-9]+)).*/\2\3/p" $settings 2>/dev/null | grep . || echo "$2"; }
data=$(setting data-dir /var/lib/shoal)
is_member() { [ -e "$data/cluster.json" ]; }

# Commands are for this host's daemon, whatever context root uses.
unset SHOAL_CONTEXT
SHOAL_HOST=unix://$(setting socket /run/shoal/shoal.sock)
export SHOAL_HOST

# --- Can this host run Shoal? Each line says what is wrong, and what to do.

ok() { echo "ok       $*"; }
warn() { echo "warning  $*"; }
broken() { echo "broken   $*"; works=no; }

# Whether the kernel has a module, perhaps built in. It is not loaded: br_netfilter would send the frames of all bridges
# through the firewall. The daemon loads it, and switches that off.
module() { modprobe -q --dry-run "$1" 2>/dev/null || [ -d "/sys/module/$1" ] || grep -q " $1_" /proc/kallsyms; }

is_at_least() { [ "$(printf '%s\n' "$1" "$2" | sort -V | head -n1)" = "$1" ]; }

preflight() {
    works=yes
    kernel=$(uname -r)
    if is_at_least 6.1 "$kernel"; then
        ok "kernel $kernel"
    elif is_at_least 5.12 "$kernel"; then
        warn "kernel $kernel: Shoal was tried with 6.1 and newer, as in Debian 12"
    else
        # The OCI runtime needs mount_setattr(2).
        broken "kernel $kernel: no container starts before Linux 5.12; install a newer kernel, and reboot"
    fi
    for module in overlay vxlan br_netfilter nf_tables; do
        if module $module; then
            ok "kernel module $module"
        elif have dnf; then
            broken "the kernel has no module $module: dnf install kernel-modules-extra-$kernel"
        else
            broken "the kernel has no module $module: install the distribution's own kernel, with all its modules"
        fi
    done
    if module wireguard; then
        ok "kernel module wireguard"
    elif [ -c /dev/net/tun ]; then
        ok "/dev/net/tun, for WireGuard in user space"
    else
        warn "the kernel has neither the module wireguard nor /dev/net/tun, so this host fits only a cluster with --encrypted=false"
    fi
    if [ -d /proc/sys/net/ipv6 ]; then
        ok "IPv6"
    else
        warn "the kernel has no IPv6, so no container of a network with --ipv6 starts here: remove ipv6.disable=1 from its command line"
    fi
    # In version 2 of cgroups, and in version 1.
    if grep -qsw memory /sys/fs/cgroup/cgroup.controllers || [ -d /sys/fs/cgroup/memory ]; then
        ok "cgroups"
    else
        warn "cgroups cannot limit memory: add cgroup_enable=memory to the kernel's command line, and reboot"
    fi
    if [ "$(timedatectl show --property NTPSynchronized --value 2>/dev/null)" = yes ]; then
        ok "the clock is synchronised"
    else
        warn "the clock is not synchronised, and certificates need the right time: install systemd-timesyncd or chrony"
    fi
    # In a cluster, Shoal has these ports itself.
    if ! is_member && have ss; then
        port TCP 2377 "$(ss -Hltnp 'sport = :2377')" "Docker Swarm" "choose another one with listen-addr in /etc/shoal/daemon.toml"
        port UDP 4789 "$(ss -Hlunp 'sport = :4789')" "Docker Swarm" "choose another one with shoal init --data-path-port"
        for web in 80 443; do
            port TCP $web "$(ss -Hltnp "sport = :$web")" "a web server" "this host cannot serve routes"
        done
    fi
    for firewall in firewalld ufw; do
        if systemctl -q is-active $firewall 2>/dev/null; then
            warn "$firewall runs: let it accept UDP 4789 of other hosts, on a manager also TCP 2377, and then TCP 80 and 443 for routes, and the ports that you publish"
        fi
    done
    [ $works = yes ] || fail "this host cannot run Shoal"
}

# port PROTOCOL NUMBER SOCKETS LIKELY_OWNER OTHERWISE: SOCKETS is what ss prints. It names no owner for a socket of the kernel.
port() {
    if [ -z "$3" ]; then
        ok "port $2/$1 is free"
    else
        owner=$(echo "$3" | sed -n 's/.*users:(("\([^"]*\)".*/ by \1/p' | head -n1)
        warn "port $2/$1 is in use${owner:-, perhaps by $4}: end that program, or $5"
    fi
}

# --- The package

beside() {
    # In a pipe, $0 is the shell's name, and says nothing about a directory or an owner.
    case $0 in *.sh) ;; *) fail "name the package with --from URL or --package FILE" ;; esac
    dir=$(dirname "$0")
    [ ! -e "$dir/package.sh" ] || [ ! -e "$dir/../Cargo.toml" ] || dir=$dir/../target/package
    # In a directory such as /tmp, any user could have put a package.
    owner=$(stat -c %u "$0")
    package=$(find "$dir/" -maxdepth 1 -name "shoal_*_$architecture.deb" \( -uid 0 -o -uid "$owner" \) 2>/dev/null | sort -V | tail -n1)
    [ -n "$package" ] ||
        fail "$dir has no package for $architecture that belongs to root or to this script's owner: run package.sh, or see --package"
    [ ! -e "$dir/SHA256SUMS" ] || check_digest
}

check_digest() {
    name=${package##*/}
    # Some versions of `sha256sum --check` succeed if no line names the file.
    listed=$(awk -v name="$name" '$2 == name || $2 == "*" name { print tolower($1) }' "${package%/*}/SHA256SUMS" | sort -u)
    [ "$listed  -" = "$(sha256sum <"$package")" ] || fail "$name does not match SHA256SUMS"
}

download() {
    if have curl; then curl -fsSL --retry 3 -o "$2" "$1"; elif have wget; then wget -q -O "$2" "$1"; else
        fail "curl is missing: apt install curl"
    fi || fail "cannot download $1"
}

from() {
    download "$1/SHA256SUMS" "$work/SHA256SUMS"
    name=$(awk '{ print $2 }' "$work/SHA256SUMS" | grep "^shoal_[^/]*_$architecture.deb\$" | sort -V | tail -n1)
    [ -n "$name" ] || fail "$1/SHA256SUMS names no package for $architecture"
    download "$1/$name" "$work/$name"
    package=$work/$name
    check_digest
}

program() {
    package_sh=$(dirname "$0")/package.sh
    [ -x "$package_sh" ] || fail "--program needs package.sh next to this script; or give a package with --package"
    package=$(PACKAGE_DIR=$work "$package_sh" "$1") || fail "cannot package $1"
}

# apt would only say that some dependency is unmet.
check_glibc() {
    needed=$(dpkg-deb --field "$package" Depends 2>/dev/null | tr , '\n' | sed -n 's/^ *libc6 (>= \([0-9.]*\).*/\1/p' | sort -V | tail -n1)
    present=$(getconf GNU_LIBC_VERSION | cut -d' ' -f2)
    dpkg --compare-versions "$present" ge "$needed" ||
        fail "the package needs glibc $needed, and this host has $present: run package.sh on a system as old as this one"
}

# build_of Client|Daemon PROGRAM: prints what `shoal version` says of that side, such as "0.5.0 (build …, feature level 9)".
build_of() { "$2" version 2>/dev/null </dev/null | sed -n "s/^$1: //p"; }
level_in() { echo "$1" | sed -n 's/.*feature level \([0-9]*\).*/\1/p' | grep . || echo 0; }
# The text ends before the feature level, because two commits may have the same sources.
runs_package() { [ -n "$build" ] && [ "$(build_of Daemon shoal | cut -d, -f1)" = "${build%%,*}" ]; }

# Runs the package's own program, to learn whether its daemon could replace this host's. Sets `build` and `level`.
try_package() {
    check_glibc
    new=$work/files/usr/bin/shoal
    dpkg-deb --extract "$package" "$work/files" && [ -e "$new" ] || fail "$package is damaged, or is no package of Shoal"
    said=$("$new" --version 2>&1 </dev/null) || fail "the package's program does not start on this host: $said"
    build=$(build_of Client "$new")
    level=$(level_in "$build")
    [ ! -e $settings ] || said=$("$new" config check 2>&1 </dev/null) || fail "the new daemon would not start with these settings: $said"
    rm -r "$work/files"
    check_level
    # The package refuses a cluster that is too old for it, with or without --skip-releases.
    dpkg-deb --control "$package" "$work/control"
    [ ! -e "$work/control/preinst" ] || said=$(sh "$work/control/preinst" upgrade 2>&1 </dev/null) || fail "${said#shoal: }"
    [ $may_skip = yes ] || check_step
}

# info NAME: prints that line of `shoal info`.
info() { shoal info 2>/dev/null </dev/null | sed -n "s/^$1: //p"; }

check_level() {
    doubt=
    # Only a manager with a quorum knows it.
    needed=$(info 'Feature level')
    if [ -n "$needed" ]; then
        [ "$level" -ge "$needed" ] || fail "the package knows feature level $level, and this host's cluster is at level $needed"
    elif is_member && [ "$level" -lt "$(level_in "$(build_of Client shoal)")" ]; then
        [ ! -d "$data/raft" ] || fail "the package knows only feature level $level, and this manager cannot tell its cluster's." \
            "If you are sure that the level has not risen, install the package's file with 'apt install --allow-downgrades'."
        doubt="It knows only feature level $level. If 'shoal node ls' shows it as Outdated, install the newer version again."
    fi
}

# A cluster mixes only two releases in a row, and each release raises the feature level by one.
check_step() {
    from=$needed
    if [ -z "$from" ]; then
        installed=$(build_of Client shoal)
        is_member && [ -n "$installed" ] || return 0
        # The cluster has left this host behind, so only a newer release brings it back.
        ! shoal info 2>&1 </dev/null | grep -qE 'E-LEVEL|install a newer version' || return 0
        from=$(level_in "$installed")
    fi
    [ "$level" -le $((from + 1)) ] ||
        fail "feature level $from to $level would skip a release: go through each release in turn without downtime," \
            "or upgrade all managers together yourself, and then the workers at once, with 'install.sh --skip-releases'"
}

# A policy-rc.d may keep apt from restarting the daemon, and a changed unit may run another program.
start_daemon() {
    systemctl enable --now --quiet shoal && { runs_package || systemctl restart shoal; } ||
        fail "the daemon does not start: journalctl -u shoal"
    runs_package || fail "the package is installed, but the daemon that answers is not its build: see 'systemctl cat shoal'"
}

# apt may not read this script, which can be its standard input.
apt_install() {
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --reinstall --allow-downgrades \
        -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confold "$package" </dev/null
}

usage() { fail "usage: install.sh [--skip-releases] [--package FILE.deb | --program FILE | --from URL | --check [FILE.deb]]"; }

main() {
    [ "$(id -u)" = 0 ] || fail "run it as root"
    may_skip=no
    for word; do
        shift
        if [ "$word" = --skip-releases ]; then may_skip=yes; else set -- "$@" "$word"; fi
    done
    [ "$*" != --check ] || { preflight; return; }
    have apt-get && [ -d /run/systemd/system ] || fail "this needs Debian with systemd"
    architecture=$(dpkg --print-architecture)
    # /tmp may be mounted with noexec.
    work=$(mktemp -d /var/lib/install-shoal.XXXXXX)
    trap 'rm -rf "$work"' EXIT
    trap 'exit 1' HUP INT PIPE TERM
    case "$#${1:-}" in
        0) beside ;;
        2--package | 2--check) package=$(realpath "$2") ;;
        2--program) program "$(realpath "$2")" ;;
        2--from) from "${2%/}" ;;
        *) usage ;;
    esac
    [ -r "$package" ] || fail "cannot read $package"
    # apt takes a name without a slash for that of a package in its lists.
    package=$(realpath "$package")

    try_package
    preflight
    [ "${1:-}" != --check ] || return 0
    # A fresh machine has no package lists. They are only needed if a library is missing.
    apt_install || { apt-get update -qq && apt_install; } || fail "apt cannot install $package"
    start_daemon

    echo "shoal ${build%% *} runs on this host."
    if is_member; then
        standing=$(info Cluster)
        case $standing in
            *E-LOCKED*) echo "This manager is locked, and does not vote until you run:  shoal unlock" ;;
            error:* | *E-LEVEL*) fail "this host does not take part in its cluster: ${standing#*: }" ;;
            *) echo "${doubt:-It is in its cluster:  shoal node ls}" ;;
        esac
    else
        echo "On the first host:     shoal init"
        echo "On the others:         the command that this prints"
    fi
}

# A download that breaks off ends before this line, and does nothing.
main "$@"
