#!/bin/sh
# One end of a WireGuard tunnel: vpn client|server. The client leaves no other way out, and the server is at 172.31.0.250.
set -e
keys=/etc/vpn
trap 'exit 0' TERM
if [ "$1" = client ]; then
    gateway=$(ip route | sed -n 's/^default via \([^ ]*\).*/\1/p')
    [ -z "$gateway" ] || { ip route add 172.31.0.0/24 via "$gateway" && ip route del default; }
    own=2 peer="$(wg pubkey <$keys/server) endpoint 172.31.0.250:51820 allowed-ips 0.0.0.0/0"
else
    keys=$2/etc/vpn
    own=1 peer="$(wg pubkey <"$keys/client") allowed-ips 192.168.77.2/32"
fi
wireguard-go -f vpn0 >/dev/null 2>&1 &
until wg show vpn0 >/dev/null 2>&1; do sleep 0.1; done
# shellcheck disable=SC2086 # a list of words
wg set vpn0 listen-port 51820 private-key "$keys/$1" peer $peer
ip address add 192.168.77.$own/24 dev vpn0
ip link set vpn0 up
[ "$1" = server ] || ip route add default dev vpn0
wait
