# Three hosts with systemd, which are namespaces of this machine: `. tests/scripts/systemd-lan.sh ARGUMENT…`. It stands in for
# vm/lan.sh where a script needs real processors more than a kernel of its own, and likewise restarts the calling script in
# namespaces. The caller sets `repo` and `shoal`, and may name packages in `debian_extra`, with commas. $work/package has a package
# of that program, and the hosts see $work/files as /files.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with its callers

script=$(basename "$0" .sh)
shoal=$(realpath -e "$shoal") || exit 2
. "$repo/deploy/deps.sh"
. "$repo/deploy/checks.sh"

case ${INSIDE_LAN:-} in
    '')
        [ "$(id -u)" -eq 0 ] || { echo "$script: run as root: it creates network links, mounts and cgroups" >&2; exit 1; }
        [ -x /lib/systemd/systemd ] || install_packages systemd || exit
        INSIDE_LAN=mounts exec unshare --mount bash "$0" "$@"
        ;;
    mounts)
        # Cgroups are the only thing that would outlive the namespaces.
        work=$(mktemp -d) && mkdir "$work/cgroups" && mount -t cgroup2 cgroup2 "$work/cgroups" || exit
        cgroup=$work/cgroups$(sed -n 's/^0:://p' /proc/self/cgroup)/$script-$$
        mkdir "$cgroup" || exit
        trap 'within 30 find "$cgroup" -depth -type d -delete; umount "$work/cgroups" && rm -rf "$work"' EXIT
        mkdir -p "$work"/{files/debian/partial,root}
        # shellcheck disable=SC2086 # a list of names
        [ -z "${debian_extra:-}" ] || apt-get install -qqy --download-only --no-install-recommends -o APT::Sandbox::User=root \
            -o "Dir::Cache::Archives=$work/files/debian" ${debian_extra//,/ } >/dev/null || exit
        INSIDE_LAN=all LAN_WORK=$work LAN_CGROUP=$cgroup unshare --net --mount --pid --fork --kill-child --mount-proc bash "$0" "$@"
        exit
        ;;
esac
# This is process 1 here, which ignores signals without a handler. When it ends, the kernel ends all others.
trap 'exit 130' INT TERM
work=$LAN_WORK hosts="m1 m2 w1"
declare -A number=([m1]=11 [m2]=12 [w1]=13)
ip link set lo up && ip link add lan up type bridge && ip addr add 192.0.2.1/24 dev lan || exit
COMPRESSION=none PACKAGE_DIR=$work/package "$repo/deploy/package.sh" "$shoal" >/dev/null || exit

# on HOST COMMAND…: runs a command on a host.
on() { nsenter --all --target "$(cat "$work/$1.pid")" env -i PATH=/usr/sbin:/usr/bin HOME=/root "${@:2}"; }

# each COMMAND…: runs a command on all hosts, until it fails.
each() {
    local host
    for host in $hosts; do on "$host" "$@" </dev/null || return; done
}

start() {
    mkdir "$LAN_CGROUP/$1"
    (echo 0 >"$LAN_CGROUP/$1/cgroup.procs" && exec setsid unshare --mount --net --pid --ipc --uts --cgroup --fork \
        "$repo/tests/scripts/systemd-host.sh" "$1" "$work/root" "$work/files") </dev/null &
    within 60 pgrep -xP $! systemd >"$work/$1.pid" || exit
    ip link add "$1" up master lan type veth peer name eth0 netns "$(cat "$work/$1.pid")"
    on "$1" sh -ec "ip link set lo up; ip link set eth0 up; ip addr add 192.0.2.${number[$1]}/24 dev eth0
        ip route add default via 192.0.2.1" && within 60 on "$1" systemctl is-active multi-user.target >/dev/null || exit
    on "$1" DEBIAN_FRONTEND=noninteractive find /files/debian -name '*.deb' -exec dpkg --install {} + >"$work/dpkg" 2>&1 ||
        { cat "$work/dpkg"; exit 1; }
}

# Prints the result, and ends the script. After a failure, also the end of each daemon's log.
finish() {
    [ "$failed" -eq 0 ] || each journalctl --no-pager --lines 15 --unit shoal >&2
    echo "$script: $passed passed, $failed failed, after $SECONDS s"
    exit "$((failed > 0))"
}
