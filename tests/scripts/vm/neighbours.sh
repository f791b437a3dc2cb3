#!/usr/bin/env bash
# Runs Shoal on two servers beside the software that changes their network: wg-quick, a strict reverse path filter,
# systemd-networkd, NetworkManager and firewalld. At last, one server boots without IPv6:
#     neighbours.sh [PROGRAM]      (default: target/release/shoal)
# Each server has the only task of one service. So a client that asks both servers for both services uses every way.
# On a busy machine, PATIENCE (default 4) multiplies all time limits.
# shellcheck disable=SC2016,SC2317 # other shells expand the quoted text, and `check` calls the functions
set -uo pipefail
repo=$(cd "$(dirname "$0")/../../.." && pwd)
shoal=${1:-$repo/target/release/shoal}
hosts="m1 w1" systemd=bare patience=${PATIENCE:-4} debian_extra=iptables,firewalld,wireguard-tools,network-manager
. "$repo/tests/scripts/vm/lan.sh" "$shoal"
# This script starts both network managers itself.
append="${append//systemd.mask=systemd-networkd.s/unmasked=} systemd.mask=NetworkManager-wait-online.service"
for host in $hosts; do
    debugfs -w -f - "$work/$host.disk" >/dev/null 2>&1 <<'END'
rm /etc/systemd/system/multi-user.target.wants/NetworkManager.service
rm /etc/systemd/system/multi-user.target.wants/systemd-networkd.service
rm /etc/systemd/system/sockets.target.wants/systemd-networkd.socket
END
done
ip addr add 2001:db8::1/64 dev lan nodad

echo "== two servers, of which m1 has a VPN for all traffic"
for host in $hosts; do start "$host"; done
check "each has booted" within 240 each true
[ "$failed" -eq 0 ] || finish
with_ipv6() { on "$1" ip addr add "2001:db8::${number[$1]}/64" dev eth0 nodad; }
all with_ipv6
# The peer does not exist: what enters the tunnel is lost.
each sh -c 'umask 077; printf "%s\n" "[Interface]" "PrivateKey = $(wg genkey)" "Address = 198.51.100.2/32, 2001:db8:f::2/128" \
    "[Peer]" "PublicKey = $(wg genkey | wg pubkey)" "AllowedIPs = 0.0.0.0/0, ::/0" >/etc/wireguard/vpn.conf'
check "wg-quick starts on m1" on m1 wg-quick up vpn
check "install.sh installs the package" each sh -c 'sh /files/package/install.sh && sync'
[ "$failed" -eq 0 ] || finish
check "init on m1" on m1 sh -c 'shoal init --advertise-addr 192.0.2.11 >/tmp/init'
check "w1 joins" on w1 sh -c "$(on m1 grep -m1 -o 'shoal join .*' /tmp/init) --advertise-addr 192.0.2.13"
check "an image is imported on each" each shoal image import /files/demo.tar demo:1
ask network create -d overlay --ipv6 both >/dev/null
serve() { ask service create --detach --name "on-$1" --network "$2" --constraint "node.hostname==$1" -p "80${number[$1]}:80" demo:1 serve; }
check "each gets a service" all serve both
[ "$failed" -eq 0 ] || finish

prefixes=(192.0.2. 2001:db8::)
reached() {
    local prefix at of address
    for prefix in "${prefixes[@]}"; do for at in $hosts; do for of in $hosts; do
        address=$prefix${number[$at]}
        [[ $address != *:* ]] || address=[$address]
        curl -gsS --fail --max-time 5 "http://$address:80${number[$of]}/" | grep -q "on-$of" ||
            { echo "the service on $of, through $address"; return 1; }
    done; done; done
}
# Once a change has settled, three rounds in a row must pass.
steady() { within 60 reached && reached && reached; }
check "a client reaches both through each server, over IPv4 and IPv6" steady

echo "== a VPN that starts after Shoal, and a strict reverse path filter"
check "wg-quick starts on w1" on w1 wg-quick up vpn
check "the client reaches both" steady
check "wg-quick restarts on both" each sh -c 'wg-quick down vpn && wg-quick up vpn'
check "rp_filter is 1, and uses marks" each sh -c 'sysctl -q net.ipv4.conf.all.src_valid_mark=1
    for link in /proc/sys/net/ipv4/conf/*; do [ "${link##*/}" = shxfff ] || echo 1 >$link/rp_filter; done'
check "the client reaches both" steady
check "wg-quick stops" each wg-quick down vpn
check "the client reaches both" steady

echo "== network managers that want every link"
ours() {
    on "$1" sh -c 'ip rule; ip -6 rule; ip route show table 7368; ip -6 route show table 7368; ip -br addr | grep "^sh"
        bridge link | cut -d" " -f2,7'
}
each sh -c 'shoal run -d --name bridged demo:1 idle >/dev/null; systemctl stop shoal'
for host in $hosts; do ours "$host" >"$work/$host.ours"; done
check "systemd-networkd starts and restarts on m1, while the daemon is stopped" on m1 sh -ec 'cd /etc/systemd/network
    printf "[Match]\nName=eth0\n[Network]\nKeepConfiguration=yes\nLinkLocalAddressing=ipv6\n" >10-eth0.network
    printf "[Match]\nName=*\nName=!lo\n[Network]\nDHCP=yes\n" >99-all.network
    systemctl start systemd-networkd; systemctl restart systemd-networkd'
check "and so does NetworkManager on w1" on w1 sh -ec '
    printf "[main]\nhostname-mode=none\n[keyfile]\nunmanaged-devices=interface-name:eth0\n[device]\nmanaged=1\nmatch-device=except:interface-name:sh*\n" \
        >/etc/NetworkManager/conf.d/lan.conf
    systemctl start NetworkManager; systemctl restart NetworkManager'
unmanaged() {
    local links
    links=$(on "$@" | grep -E '^ *([0-9]+ )?sh') && ! grep -v unmanaged <<<"$links" && wc -l <<<"$links"
}
check "networkd manages none of Shoal's links" within 30 unmanaged m1 networkctl list --no-legend
check "nor does NetworkManager" within 30 unmanaged w1 nmcli device status
untouched() { diff "$work/$1.ours" <(ours "$1"); }
check "Shoal's links, addresses, rules and routes are the same" all untouched
check "the client reaches both" steady
check "the daemons start" each systemctl start shoal

echo "== firewalld, with only the ports of this script and of the cluster"
check "it starts" each sh -ec 'firewall-offline-cmd --add-port=23/tcp --add-port=2377/tcp --add-port=4789/udp
    systemctl start firewalld; until firewall-cmd --state; do sleep 2; done'
check "it checks the reverse path of IPv6" each sh -c 'nft list table inet firewalld | grep -o "fib saddr . mark . iif oif missing"'
check "the client reaches both" steady
check "doctor finds nothing" within 60 ask doctor

echo "== w1 boots with ipv6.disable=1"
ask service rm on-m1 on-w1 >/dev/null
on w1 shoal rm -f bridged >/dev/null
shut_down w1
way_in[w1]=192.0.2.13 prefixes=(192.0.2.)
append="$append ipv6.disable=1" start w1
check "its daemon answers" within 240 on w1 shoal info --format '{{.Name}}'
check "install.sh says what is missing" on w1 sh -c 'sh /files/package/install.sh --check | grep -o "has no IPv6"'
check "a container runs on the bridge" within 60 on w1 shoal run --rm demo:1 hostname -i
ask network create -d overlay four >/dev/null
check "each gets a service on a network with IPv4 only" all serve four
check "the client reaches both through each server" steady
# The task has only IPv4, so a proxy on the host accepts this connection, and the host's input rules apply.
on m1 firewall-cmd --add-port=8011/tcp >/dev/null
check "and the task of m1 over IPv6, once its port is open" curl -gsS --fail --max-time 5 'http://[2001:db8::11]:8011/'
ask service create --detach --name six --network both --constraint node.hostname==w1 demo:1 idle >/dev/null
says_why() { ask service ps --no-trunc six | grep -m1 -o 'kernel has none'; }
check "a task on a network with IPv6 says why it does not start there" within 60 says_why

finish
