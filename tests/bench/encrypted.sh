# TCP between two lab hosts: over an overlay with each transport of the cluster, and over a WireGuard link as `wg` sets it up.
# The floor of an overlay is a bridge and a VXLAN link that `ip` has set up in that link.
# If the kernel has no WireGuard, that link is wireguard-go's. `tests/scripts/bench.sh encrypted` runs this.
set -eu
export PATH=/files:$PATH
rounds=9
on() { host=$1; shift; shoal lab exec "$host" -- "$@"; }

for module in bridge veth vxlan br_netfilter wireguard; do modprobe $module 2>/dev/null || true; done
shoal lab up --managers 1 --workers 1 >/dev/null
work=$(mktemp -d)
trap 'shoal lab down; rm -r "$work"' EXIT
trap 'exit 130' INT TERM
tar -chf "$work/image.tar" -C / bin/busybox
on m1 shoal network create -d overlay --attachable --subnet 10.1.0.0/24 blue >/dev/null
(umask 077; wg genkey >"$work/m1.key"; wg genkey >"$work/w1.key")

# furnish HOST NUMBER OTHER ADDRESS: its container and its WireGuard link have the addresses 10.*.0.NUMBER.
furnish() {
    on "$1" shoal image import "$work/image.tar" idle
    on "$1" shoal run -d --name "end-$1" --network blue --ip "10.1.0.$2" idle /bin/busybox sleep 86400
    on "$1" sh -ec "ip link add wg0 type wireguard 2>/dev/null || wireguard-go wg0 2>/dev/null
        wg set wg0 listen-port 51820 private-key $work/$1.key \
            peer $(wg pubkey <"$work/$3.key") endpoint $4:51820 allowed-ips 10.3.0.0/24
        ip address add 10.3.0.$2/24 dev wg0
        ip link set wg0 up
        ip netns add hand
        ip link add hand up type bridge
        ip link add hand-vxlan mtu 1370 master hand up type vxlan id 77 dstport 4791 remote 10.3.0.$((23 - $2))
        ip link add hand-port mtu 1370 master hand up type veth peer name eth0 mtu 1370 netns hand
        ip -n hand address add 10.4.0.$2/24 dev eth0
        ip -n hand link set eth0 up"
}
furnish m1 11 w1 172.31.0.101 >/dev/null
furnish w1 12 m1 172.31.0.11 >/dev/null
inside() { echo "nsenter --net=$(on "$1" shoal inspect --format '{{.NetworkSettings.SandboxKey}}' "end-$1")"; }
client=$(inside m1)
on w1 iperf3 --server --daemon
on w1 nsenter --net=/run/netns/hand iperf3 --server --daemon
on w1 $(inside w1) iperf3 --server --daemon

# rate ADDRESS [COMMAND…], in Mbit/s
rate() {
    to=$1
    shift
    on m1 "$@" iperf3 --client "$to" --time 2 --format m | awk '/receiver/ { print $7 }' | grep .
}

# overlay ENCRYPTED MTU: switches the cluster, and prints the rate once both hosts have followed.
overlay() {
    on m1 shoal cluster update "--encrypted=$1" >/dev/null
    for end in m1 w1; do
        until on $end shoal exec "end-$end" /bin/busybox grep -qx "$2" /sys/class/net/eth0/mtu; do sleep 0.2; done
    done
    until on m1 shoal exec end-m1 /bin/busybox ping -c 1 -W 1 10.1.0.12 >/dev/null; do sleep 0.2; done
    rate 10.1.0.12 $client
}

# row NAME EXPRESSION
row() {
    awk "{ print $2 }" "$work/rates" | sort -n | awk -v name="$1" '{ all[NR] = $1 }
        END { printf "  %-28s %8.5g %8.5g %8.5g\n", name, all[(NR + 3) / 4], all[(NR + 1) / 2], all[(3 * NR + 1) / 4] }'
}

# table TITLE
table() {
    for _ in $(seq $rounds); do
        plain=$(overlay false 1450)
        encrypted=$(overlay true 1390)
        wireguard=$(rate 10.3.0.12)
        floor=$(rate 10.4.0.12 nsenter --net=/run/netns/hand)
        echo "$plain $encrypted $wireguard $floor"
    done >"$work/rates"
    printf '%-30s %8s %8s %8s\n' "$1" p25 median p75
    row "plain overlay, Mbit/s" '$1'
    row "encrypted overlay, Mbit/s" '$2'
    row "WireGuard, Mbit/s" '$3'
    row "encrypted / WireGuard" 'int(1000 * $2 / $3) / 1000'
    row "floor / WireGuard" 'int(1000 * $4 / $3) / 1000'
    row "encrypted / floor" 'int(1000 * $2 / $4) / 1000'
}

# An overlay filters bridged packets only if it has a VIP. The floor does the same, because that changes the size of TCP's bursts.
filter() { for end in m1 w1; do on $end sysctl -qw "net.bridge.bridge-nf-call-iptables=$1"; done; }
filter 0
table "without a VIP"
on m1 shoal service create --detach --name vip --mode global --network blue idle /bin/busybox sleep 86400 >/dev/null
filter 1
table "with a VIP"
limit=$(row WireGuard '$3' | awk '{ print int($3 / 3) }')
if on m1 tc qdisc add dev eth0 root tbf rate "${limit}mbit" burst 32kb latency 50ms; then
    table "a link of $limit Mbit/s"
fi
