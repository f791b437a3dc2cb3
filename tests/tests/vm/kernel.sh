# Tests what needs a kernel with 802.1Q, bonding, teams, SCTP, NFS and cgroup v2. FILES: shoal, shoal-supervisor, page.tar, sctp.pl.
# Emulation is slow, above all when code runs for the first time. So this uses one host, few programs, and the same
# containers throughout. Tests that need two hosts or no such kernel are in tests/lab.
set -eu
export PATH=/files:$PATH

fail() { echo "FAILED: $*"; exit 1; }
# Also prints the machine's uptime.
ok() { echo "ok: $1 ($(cut -d. -f1 /proc/uptime) s)"; }
# Retries until the command succeeds, for at most 100 attempts.
eventually() {
    local what=$1 n=0
    shift
    until "$@" >/tmp/said 2>&1; do
        n=$((n + 1))
        [ $n -lt 100 ] || { cat /tmp/said; fail "$what"; }
        sleep 0.2
    done
    ok "$what"
}
holds() {
    local what=$1
    shift
    "$@" >/tmp/said 2>&1 || { cat /tmp/said; fail "$what"; }
    ok "$what"
}
macvlan() { shoal network create -d macvlan --subnet "10.$1.0.0/24" -o "parent=$2" "n$1"; }
# Runs commands in parallel, because there are two processors. `finish` waits for all of them.
begun=
begin() {
    "$@" >/dev/null &
    begun="$begun $!"
}
finish() {
    for pid in $begun; do wait "$pid"; done
    begun=
}
# Runs a command that waits for something, with a timeout.
within_a_minute() { timeout 60 "$@" >/tmp/said 2>&1 || { cat /tmp/said; shoal ps -a; fail "$*"; }; }
contains() {
    local text=$1
    shift
    "$@" | grep -F -- "$text"
}

# Publishes an SCTP port, and connects to it from everywhere.
sctp() {
    shoal network create --subnet 10.9.0.0/24 --ipv6 --subnet fd00:9::/64 bridged >/dev/null
    begin shoal run -d --name s --network bridged --ip 10.9.0.2 --ip6 fd00:9::2 -p 9999:99/sctp page idle
    begin shoal run -d --name c --network bridged --ip 10.9.0.3 --ip6 fd00:9::3 page idle
    ip netns add far
    ip link add far0 type veth peer name far1 netns far
    ip addr add 192.0.2.1/24 dev far0
    ip addr add 2001:db8::1/64 dev far0 nodad
    ip link set far0 up
    ip -n far addr add 192.0.2.2/24 dev far1
    ip -n far addr add 2001:db8::2/64 dev far1 nodad
    ip -n far link set far1 up
    finish
    server=$(shoal inspect --format '{{.Id}}' s)
    client=$(shoal inspect --format '{{.Id}}' c)
    in_its() { nsenter --net="/run/shoal/netns/$1" perl /files/sctp.pl "$2" "$3" "$4"; }
    in_its "$server" listen 10.9.0.2 99 &
    in_its "$server" listen fd00:9::2 99 &
    far() { ip netns exec far perl /files/sctp.pl ask "$1" 9999; }
    host() { perl /files/sctp.pl ask "$1" 9999; }
    # If packets bypassed the translation, the container would answer too. So check both addresses.
    eventually 'SCTP: another host by a published port' contains '10.9.0.2 192.0.2.2' far 192.0.2.1
    eventually 'and over IPv6' contains 'fd00:9::2 2001:db8::2' far 2001:db8::1
    holds 'SCTP: the host by its own address' contains 10.9.0.2 host 192.0.2.1
    holds 'SCTP: the host by 127.0.0.1' contains 10.9.0.2 host 127.0.0.1
    holds 'SCTP: a neighbour, whose own address is visible' contains '10.9.0.2 10.9.0.3' in_its "$client" ask 192.0.2.1 9999
    holds 'and over IPv6' contains 'fd00:9::2 fd00:9::3' in_its "$client" ask 2001:db8::1 9999
    holds 'SCTP: the container itself' contains 10.9.0.2 in_its "$server" ask 192.0.2.1 9999
    taken() { ! shoal run --rm -p 9999:9/sctp page true 2>/tmp/why && grep -F "9999/sctp" /tmp/why; }
    holds 'SCTP: a port has one owner' taken
    within_a_minute shoal rm -f s c
    refused() { ! far 192.0.2.1; }
    holds 'SCTP: a port is closed with its container' refused
    ip netns del far
    within_a_minute shoal network rm bridged
}

# A volume on an NFS server, which is this host too.
nfs() {
    mkdir -p /srv/nfs /var/lib/nfs/v4recovery
    touch /var/lib/nfs/etab /var/lib/nfs/rmtab
    mount -t nfsd nfsd /proc/fs/nfsd
    echo '/srv/nfs 127.0.0.1(rw,fsid=0,no_root_squash,no_subtree_check,insecure)' >/etc/exports
    echo 'nfs 2049/tcp' >/etc/services
    exportfs -a
    rpc.mountd -N 3
    # For the first 10 s, it waits for clients that held locks before.
    rpc.nfsd -N 3 --grace-time 10 --lease-time 10 1
    local options='volume-opt=type=nfs,volume-opt=device=:/,"volume-opt=o=addr=127.0.0.1,nfsvers=4"'
    within_a_minute shoal service create --detach --name writer --mount "type=volume,src=shared,dst=/data,$options" \
        page sh -c 'echo here >/data/a; exec idle'
    eventually 'NFS: a service writes to a volume on a server' contains here cat /srv/nfs/a
    mounted() { grep -q ' nfs4 ' /proc/[0-9]*/mountinfo; }
    holds 'NFS: it is mounted' mounted
    within_a_minute shoal service rm writer
    unmounted() { ! mounted; }
    eventually 'NFS: the host lets go of the server with the last task' unmounted
    # The host removes the task's container a moment after it has ended.
    eventually 'NFS: the volume is removed' shoal volume rm shared
    holds 'NFS: the data stay on the server when the volume is removed' contains here cat /srv/nfs/a
    rpc.nfsd 0
    kill "$(pidof rpc.mountd)"
    exportfs -ua
    umount /proc/fs/nfsd
}

# The proxy of a route that has no task.
proxy() {
    within_a_minute shoal service create --detach --name site --replicas 0 --route shop.example:80 page idle
    eventually 'a proxy answers' contains 503 curl -s -o /dev/null -w '%{http_code}' -H 'Host: shop.example' http://127.0.0.1/
    for pid in $(pidof shoal); do ! grep -q '^Uid:.65523' "/proc/$pid/status" || break; done
    cgroup=/sys/fs/cgroup$(cut -d: -f3 "/proc/$pid/cgroup")
    quarter=$(awk '/^MemTotal/ { print int($2 / 4096) }' /proc/meminfo)
    holds "the proxy may take $quarter MiB" [ "$(cat "$cgroup/memory.max")" = $((quarter << 20)) ]
    holds 'and no swap' [ "$(cat "$cgroup/memory.swap.max")" = 0 ]
    holds "it lacks the daemon's out-of-memory score" [ "$(cat "/proc/$pid/oom_score_adj")" = 0 ]
    within_a_minute shoal service rm site
}

# Runs on the lab's only host. Its neighbours are at the other end of a veth pair.
inside() {
    begin shoal image import /files/page.tar page
    ip link add wire0 type veth peer name wire1
    ip link set wire0 up
    ip link set wire1 up
    for id in 50 60; do
        ip link add link wire1 name "wire1.$id" type vlan id "$id"
        ip addr add "10.$id.0.1/24" dev "wire1.$id"
        ip link set "wire1.$id" up
    done
    # Nobody sends on this VLAN.
    ip link add link wire1 name wire1.51 type vlan id 51
    ip link set wire1.51 up
    # A sub-interface that somebody else has created works too.
    ip link add link wire0 name wire0.60 type vlan id 60
    ip link set wire0.60 up
    ip link add s0 type veth peer name s1
    ip link set s1 up
    ip link add link s1 name s1.70 type vlan id 70
    ip addr add 10.80.0.1/24 dev s1
    ip addr add 10.70.0.1/24 dev s1.70
    ip link set s1.70 up
    ip link add bond0 type bond mode active-backup
    ip link set s0 master bond0
    ip link set bond0 up
    ip link add team0 type team
    ip link set team0 up carrier on

    begin macvlan 50 wire0.50
    begin macvlan 60 wire0.60
    begin macvlan 70 bond0.70
    begin macvlan 80 bond0
    begin macvlan 90 team0
    finish
    ok 'an image, and networks on any parent link'
    begin shoal run -d --name big --memory 16m page sh -c 'x=a; while :; do x=$x$x; done'
    id=$(shoal run -d --name a --memory 32m --cpus 0.5 --pids-limit 20 --cap-add SYSLOG \
        --network n50 --network n60 --network n70 --network n80 --network n90 page idle)
    ok "a container runs: $id"
    in_a() { nsenter --net="/run/shoal/netns/$id" "$@"; }
    heard() { cat "/sys/class/net/$1/statistics/rx_packets"; }

    holds 'a sub-interface is created on demand' contains 'vlan protocol 802.1Q id 50' ip -d link show wire0.50
    holds 'its alias names Shoal as its owner' contains 'alias shoal' ip link show wire0.50
    eventually 'a neighbour on that VLAN answers' in_a ping -c 1 -W 1 10.50.0.1
    holds 'the frames are tagged' [ "$(heard wire1.50)" -ge 1 ]
    holds 'they do not reach another VLAN' [ "$(heard wire1.51)" = 0 ]
    eventually 'a neighbour on the other VLAN answers' in_a ping -c 1 -W 1 10.60.0.1
    eventually 'a neighbour over bond0.70' in_a ping -c 1 -W 1 10.70.0.1
    eventually 'a neighbour over bond0' in_a ping -c 1 -W 1 10.80.0.1
    holds 'a sub-interface of a bond' contains 'vlan protocol 802.1Q id 70' ip -d link show bond0.70
    holds 'five macvlan links, one over team0' [ "$(in_a ip -d link | grep -c 'macvlan mode bridge')" = 5 ]

    group=$(find /sys/fs/cgroup -type d -name "$id" | head -n1)
    [ -n "$group" ] || fail 'no cgroup'
    holds 'memory is limited' [ "$(cat "$group/memory.max")" = 33554432 ]
    holds 'CPU is limited' [ "$(cat "$group/cpu.max")" = '50000 100000' ]
    holds 'processes are limited' [ "$(cat "$group/pids.max")" = 20 ]
    holds 'and stats shows the limit' contains 32.0MiB shoal stats --no-stream a
    holds 'a limit cannot be changed from inside' shoal exec a sh -c '! (echo max > /sys/fs/cgroup/memory.max) 2>/dev/null &&
        [ "$(cat /sys/fs/cgroup/memory.max)" = 33554432 ]'
    # /dev is not mounted with nodev. Only the cgroup's device program denies the kernel log, which SYSLOG would allow.
    holds 'the container cannot open a device that it creates' shoal exec a sh -c 'mknod /dev/k c 1 11 && ! (: < /dev/k) 2>/dev/null &&
        : < /dev/null'
    finish
    eventually 'a container over its memory limit is killed and says why' contains 'memory limit' shoal inspect big

    sctp
    nfs
    proxy
    within_a_minute shoal rm -f a big
    gone() { ! ip link show "$1"; }
    eventually 'a sub-interface is removed with the last container that needs it' gone wire0.50
    eventually 'also that of a bond' gone bond0.70
    holds "a sub-interface of somebody else stays" ip link show wire0.60
    eventually 'a cgroup is removed with its container' [ ! -d "$group" ]
}

if [ "${1:-}" = inside ]; then
    # After a failure, print the end of the daemon's log.
    trap 'status=$?; [ $status = 0 ] || tail -n 25 /var/lib/shoal-lab/lab/hosts/*/daemon.log; exit $status' EXIT
    inside
else
    ok 'the machine is up'
    # As the package's unit has it.
    echo -500 >/proc/$$/oom_score_adj
    shoal lab up --managers 1 --workers 0 >/dev/null
    ok 'a lab of one host'
    shoal lab exec m1 -- sh "$0" inside
    shoal lab down >/dev/null
    # bond0 is not checked: the bonding module creates it when it is loaded.
    nothing() { ! ip -o link | grep -E 'shoal|wire|team0|eth0' && [ -z "$(nft list tables)" ]; }
    holds 'nothing is left' nothing
fi
