# A network of virtual machines that run Shoal: `. tests/scripts/vm/lan.sh ARGUMENT…`. This restarts the calling script with
# the ARGUMENTs in namespaces of its own. The machines, their network and their disks live there, so nothing is left when
# the script ends, however it ends. The caller sets `repo`, and `shoal`, the path of the program. If it sets `systemd`,
# the machines have a whole Debian, on which install.sh installs the package; with `systemd=bare`, the caller runs it.
# `hosts` may name fewer machines than m1, m2 and w1. If `arm_package` is the path of a package for arm64, w1 has that
# architecture. The kernel of the machine that `without_wireguard` names refuses that module.

script=$(basename "$0" .sh)
shoal=$(realpath "$shoal")
if [ "$(basename "$shoal")" != shoal ] || [ ! -x "$shoal" ]; then
    echo "$script: cannot run \"$shoal\"; expected the path of a program called shoal" >&2
    exit 2
fi
work=$repo/target/vm/work
. "$repo/tests/scripts/vm/machine.sh"
. "$repo/deploy/checks.sh"
systemd=${systemd:-}
# A command takes a second of the only processor of an emulated machine, which its daemon needs for what a check waits for.
poll_s=2
files_drive=()
[ -z "${arm_package:-}" ] || . "$repo/tests/scripts/vm/arm64.sh"
if [ -n "$systemd" ]; then
    . "$repo/tests/scripts/vm/systemd.sh"
    # host.sh sets up the network card.
    append="$append net.ifnames=0 systemd.mask=systemd-networkd-wait-online.service"
    # Without networkd, the kernel itself takes routes from router advertisements, as with ifupdown.
    [ "$systemd" != bare ] || append="$append bare systemd.mask=systemd-networkd.service systemd.mask=systemd-networkd.socket"
fi

if [ -z "${INSIDE_LAN:-}" ]; then
    [ "$(id -u)" -eq 0 ] || { echo "$script: run as root: it creates network links and mounts" >&2; exit 1; }
    mkdir -p "$work"
    # shellcheck disable=SC2086 # a list of names
    (set -e; if [ -n "$systemd" ]; then install_debian; else kernel; fi; packages ${VM_PACKAGES:-}
        [ -z "${arm_package:-}" ] || arm_debian)
    # shellcheck disable=SC2181 # `||` would switch off `set -e`
    [ $? -eq 0 ] || exit 1
    INSIDE_LAN=1 exec unshare --mount --net --pid --fork --kill-child --mount-proc bash "$0" "$@"
fi
# This is process 1 here, which ignores signals without a handler. When it ends, the kernel ends all others.
trap 'exit 130' INT TERM
mount -t tmpfs tmpfs "$work"
ip link set lo up
# Each machine's network card is a port of the bridge `lan`. The calling script is the only other host on it.
# Without a MAC address of its own, the bridge would change it when a machine comes or goes.
ip link add lan address 02:00:c0:00:02:01 type bridge
ip addr add 192.0.2.1/24 dev lan
ip addr add fe80::1/64 dev lan nodad
ip link set lan up

declare -A number=([m1]=11 [m2]=12 [w1]=13) process
# The address at which a machine is asked, if it has no IPv6.
declare -A way_in=()
hosts=${hosts:-m1 m2 w1}

began=$EPOCHSECONDS

# Switches a machine on. Its clock is `days` ahead of the others.
start() {
    local n=${number[$1]} machine=("${machine[@]}") append=$append
    local now=$((began + (EPOCHSECONDS - began) / slowdown + ${days:-0} * 86400))
    [ -z "${arm_package:-}" ] || [ "$1" != w1 ] || machine=("${arm_machine[@]}") append=$arm_append
    [ "$1" != "${without_wireguard:-}" ] || append+=" module_blacklist=wireguard"
    "${machine[@]}" -append "$append name=$1 number=$n" -smp 1 -m 1024 -serial "file:$work/$1.kernel" \
        -chardev "file,id=out,path=$work/$1.log,append=on" -device virtconsole,chardev=out \
        -drive "file=$work/$1.disk,format=raw,if=virtio" "${files_drive[@]}" -rtc "base=$(date -u -d "@$now" +%FT%T)" \
        -netdev "tap,id=lan,ifname=$1,script=no,downscript=no" -device "virtio-net-pci,netdev=lan,romfile=,mac=52:54:00:00:00:$n" \
        </dev/null &
    process[$1]=$!
}

# shut_down HOST [reboot]: asks all processes to end, as an init system does. Afterwards the machine is off, in both cases.
shut_down() {
    on "$1" sh -c "systemctl ${2:-poweroff} || kill -TERM -1" >/dev/null
    wait "${process[$1]}"
}

# What the machine had in memory is lost, also what it had yet to write to its disk.
power_off() {
    kill -KILL "${process[$1]}"
    wait "${process[$1]}" 2>/dev/null
}

# shell HOST SECONDS: a shell on a machine executes the standard input.
shell() { timeout "$2" busybox nc -w 5 "${way_in[$1]:-fe80::${number[$1]}%lan}" 23; }

# on HOST COMMAND…: runs a command on a machine, and ends with its status.
on() {
    local host=$1 said word line=
    shift
    # Bash's own quoting of a newline means something else to sh.
    for word in "$@"; do line+="'${word//\'/\'\\\'\'}' "; done
    said=$(shell "$host" $((60 * ${patience:-1})) <<<"{ $line; } </dev/null 2>&1; printf '\n%s' \$?" 2>&1)
    printf '%s' "${said%$'\n'*}"
    [ "${said##*$'\n'}" = 0 ]
}

ask() { on "${manager:-m1}" shoal "$@"; }

# all FUNCTION ARGUMENT…: calls `FUNCTION HOST ARGUMENT…` for all machines at once. Prints what it said where it failed.
all() {
    local host processes=() process status=0
    for host in $hosts; do
        { said=$("$1" "$host" "${@:2}") || { echo "$host: $said"; false; }; } &
        processes+=($!)
    done
    for process in "${processes[@]}"; do wait "$process" || status=1; done
    return $status
}

# each COMMAND…: runs a command on all machines at once.
each() { all on "$@"; }

# Starts a cluster on m1. Writes the commands with which others join to $work/joins: as a worker, and as a manager.
init() {
    local said
    said=$(on m1 shoal init) || { echo "$said"; return 1; }
    grep -o 'shoal join .*' <<<"$said" >"$work/joins"
    [ "$(wc -l <"$work/joins")" = 2 ]
}

# The nodes that are ready, as NAME:leader, NAME:voter or NAME: for a worker.
nodes() {
    ask node ls --format json | jq -r 'select(.Status == "Ready") | .Hostname + ":" + .Raft' | sort | xargs
}
ready() { local found; found=$(nodes); echo "$found"; [ "$(wc -w <<<"$found")" = 3 ]; }
voters() { nodes | grep -oE '[a-z0-9]+:(leader|voter)' | xargs; }
vote() { [ "$(voters | wc -w)" = 3 ] && voters; }

# Prints the result, and ends the script. After a failure, also the end of what each daemon and each kernel wrote.
finish() {
    [ "$failed" -eq 0 ] || tail -n 15 "$work"/*.log "$work"/*.kernel >&2
    echo "$script: $passed passed, $failed failed, after $SECONDS s"
    exit "$((failed > 0))"
}

# Gives a machine that is off a new disk.
new_disk() {
    rm -f "$work/$1.disk"
    [ -z "$systemd" ] || { cp --sparse=always "$debian/disk" "$work/$1.disk"; return; }
    truncate -s 2G "$work/$1.disk"
    mkfs.ext4 -q "$work/$1.disk"
}

for host in $hosts; do
    new_disk "$host"
    ip tuntap add dev "$host" mode tap
    ip link set "$host" master lan up
done
demo_image "$work/demo.tar"
if [ -n "$systemd" ]; then
    COMPRESSION=none PACKAGE_DIR=$work/package "$repo/deploy/package.sh" "$shoal" >/dev/null || exit 1
    files_disk "$repo/tests/scripts/vm/host.sh" "$work/package" "$work/demo.tar"
else
    system "$repo/tests/scripts/vm/host.sh" "$shoal" "$work/demo.tar"
    [ -z "${arm_package:-}" ] || arm_system "$repo/tests/scripts/vm/host.sh" "$arm_package"
fi
# libfaketime leaves files there when its process is killed.
mount -t tmpfs tmpfs /dev/shm
