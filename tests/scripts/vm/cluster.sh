#!/usr/bin/env bash
# Runs a cluster of three virtual machines, each with a kernel of its own, and shows that it works:
#     cluster.sh [--short | --systemd | --arm64 PACKAGE] [PROGRAM]      (default: target/release/shoal)
# It begins with copies.sh. --short leaves out that and the second half, which take long with a debug build, and slows the machines' clocks.
# --systemd runs it all on Debian with systemd, where install.sh installs the package. SUITE=trixie takes Debian 13.
# Before that it runs servers.sh, once with ufw and once with firewalld.
# --arm64 makes w1 a machine with arm64, which runs the program of this package (`package.sh --arm64`).
# The tunnels of m1 and w1 are the kernel's WireGuard, and that of m2 is in user space.
# The cluster goes through reboots, power failures, and changes of an address and an MTU. CI runs --short.
# Each check prints a line, and the last line counts them. The machines, their network and their disks live in
# namespaces of this script, so nothing is left when it ends, however it ends.
set -uo pipefail
repo=$(cd "$(dirname "$0")/../../.." && pwd)
short= systemd= arm_package= without_wireguard=m2
case ${1:-} in
    --short) short=$1 slowdown=3 patience=3; shift ;;
    # An emulated Debian takes minutes to boot.
    --systemd) systemd=$1 patience=4; shift ;;
    --arm64) arm_package=$(realpath -e "${2:-}") || exit 2; patience=2; shift 2 ;;
    -*) echo "usage: cluster.sh [--short | --systemd | --arm64 PACKAGE] [PROGRAM]" >&2; exit 2 ;;
esac
shoal=${1:-$repo/target/release/shoal}
if [ -n "$systemd" ] && [ -z "${INSIDE_LAN:-}" ]; then
    for firewall in ufw firewalld; do "$repo/tests/scripts/vm/servers.sh" $firewall "$shoal" || exit; done
fi
[ -n "$short$systemd$arm_package${INSIDE_LAN:-}" ] || "$repo/tests/scripts/vm/copies.sh" "$shoal" || exit
. "$repo/tests/scripts/vm/lan.sh" $short $systemd ${arm_package:+--arm64 "$arm_package"} "$shoal"

echo "== three machines"
for host in $hosts; do start "$host"; done
check "each has booted, and its daemon answers" within 240 each shoal info
[ "$failed" -eq 0 ] || finish

echo "== a cluster"
check "init on m1 prints how others join" init
[ "$failed" -eq 0 ] || finish
mapfile -t joins <"$work/joins"
check "w1 joins with the first command, and a second address" on w1 sh -c "${joins[0]} --advertise-addr 192.0.2.113"
check "m2 joins as a manager with the second" on m2 sh -c "${joins[1]}"
check "all three are ready" within 90 ready
[ -z "$arm_package" ] || check "w1 has arm64" grep -E 'aarch64|arm64' <(ask node inspect w1 --format '{{.Description.Platform.Architecture}}')

echo "== a service"
check "an image is imported on each" each shoal image import /files/demo.tar demo:1
check "an overlay network" on m1 shoal network create -d overlay --attachable --subnet 10.20.0.0/24 blue
check "web: three replicas, with a published port" \
    on m1 shoal service create --name web --replicas 3 --network blue -p 8080:80 demo:1 serve
check "and a container on each machine" \
    each sh -c 'shoal run -d --name client-$(hostname) --restart always --network blue demo:1 serve'
check "they have cgroups of version 2, and the kernels the modules that overlays need" \
    each sh -c 'grep -q . /sys/fs/cgroup/shoal/task-*/cgroup.procs && cd /sys/module && ls -d vxlan br_netfilter'
vip=$(on m1 shoal service inspect web --format '{{(index .Endpoint.VirtualIPs 0).Addr}}')

# answers ADDRESS: containers on all machines send requests at once. All must succeed, and reach all three replicas.
answers() {
    local host asking=() seen
    rm -f "$work"/*.seen
    for host in $hosts; do
        { on "$host" shoal exec "client-$host" sh -c "for i in \$(seq 15); do wget -qO- http://$1/ || echo nothing; done" ||
            echo nothing; } >"$work/$host.seen" &
        asking+=($!)
    done
    wait "${asking[@]}"
    # `exec` may also say that no manager answers at the moment.
    seen=$(grep -hoE 'web-[0-9]+|nothing' "$work"/*.seen | sort -u | xargs)
    echo "$seen"
    [ "$(wc -w <<<"$seen")" = 3 ] && [[ $seen != *nothing* ]]
}
check "all replicas answer by the name, from each machine" answers web
check "and by the virtual IP, $vip" answers "$vip"
outside() {
    local host
    for host in $hosts; do
        curl -sS --fail --max-time 5 "http://192.0.2.${number[$host]}:8080/" || { echo "by $host"; return 1; }
    done
}
check "the published port answers from outside, on each machine" outside
denies() { each nft "table inet mine; delete table inet mine; table inet mine { chain input { type filter hook input priority 0; $1; }; }"; }
is_refused() { grep 'curl: (7)' <(hosts=$1 outside 2>&1); }
check "their input rules refuse it" denies 'tcp dport 8080 reject with tcp reset'
check "no machine answers there" within 60 all is_refused
check "their input rules refuse only another port" denies 'tcp dport 25 drop'
check "it answers again" within 30 outside
check "through the filters of their loopback links" each ls -d /sys/module/act_mirred

echo "== both kinds of tunnel"
has_tunnel() {
    local kind=wireguard
    [ "$1" != "$without_wireguard" ] || kind=tun
    on "$1" sh -c "nsenter --net=/run/shoal/netns/tunnel ip -details link show wg0 | grep '^ *$kind '"
}
check "m1 and w1 have the kernel's WireGuard, and m2 has a process" all has_tunnel
check "one task on w1, with a port and a route, and without a network" ask service create --detach --name lone \
    --constraint node.hostname==w1 -p 0.0.0.0:8083:80 --route lone.test:80 demo:1 serve
through() {
    local ip=192.0.2.${number[$1]}
    curl -sS --fail --fail-early --max-time 15 --insecure --noproxy '*' --resolve "lone.test:443:$ip" "http://$ip:8083/" https://lone.test/
}
forwarded() { hosts="m1 m2" all through; }
check "m1 and m2 pass requests on to it, through the mesh and through their proxies" within 60 forwarded
check "it is removed" ask service rm lone

echo "== a host reboots"
shut_down w1
start w1
check "w1 is back, and its container runs again" within 120 on w1 shoal exec client-w1 true
check "all replicas answer, from each machine" within 90 answers web

echo "== the power of a manager fails"
check "w1 becomes the third manager" ask node promote w1
check "three managers vote" within 90 vote
power_off m1
manager=m2 hosts="m2 w1"
check "m1, the leader, has no power: the others accept a change" within 90 ask node update --label-add led=again m2
check "all replicas answer on the others" within 150 answers web
start m1
manager=m1 hosts="m1 m2 w1"
check "m1 has power again, and votes" within 120 vote
[ -z "$short" ] || finish

echo "== the cluster switches to plain VXLAN, and back"
has_mtu() { each sh -c "shoal exec client-\$(hostname) grep -x $1 /sys/class/net/eth0/mtu"; }
for step in false:1450 true:1390; do
    check "--encrypted=${step%:*}" within 60 ask cluster update "--encrypted=${step%:*}"
    check "the containers have an MTU of ${step#*:}" within 60 has_mtu "${step#*:}"
    check "all replicas answer, from each machine" within 60 answers web
done

echo "== one task behind a floating address and a policy"
check "a second overlay" ask network create -d overlay sealed
# shellcheck disable=SC2016
tell='mkdir /www/cgi-bin; printf "#!/bin/sh\necho; echo \$REMOTE_ADDR" >/www/cgi-bin/client; chmod +x /www/cgi-bin/client; exec serve'
for at in 8081:blue 8082:sealed; do
    check "one task on ${at#*:}" ask service create --name "${at#*:}" --network "${at#*:}" -p "${at%:*}:80" \
        --constraint node.hostname==m2 demo:1 sh -c "$tell"
done
sees_client() { for ip; do for port in 8081 8082; do
    curl -sS --fail --max-time 5 "http://$ip:$port/cgi-bin/client" | grep -Ew '192\.0\.2\.1' || return
done; done; }
check "they see the client through each machine" within 90 sees_client "${number[@]/#/192.0.2.}"
check "and each machine reaches them at its own ports" within 30 each curl -sS --fail --fail-early -m 5 http://127.0.0.1:808{1,2}/
check "a floating address" ask address create -d 192.0.2.250 --constraint node.hostname!=m2
check "and through that" within 90 sees_client 192.0.2.250
check "sealed enforces its policy" ask network update --policy enforce sealed
check "a client there" ask service create --name asker --network sealed --constraint node.hostname==m1 demo:1 idle
asks() { on m1 shoal exec asker.1 sh -c 'timeout 5 wget -qO- http://sealed/ || { echo silent; false; }'; }
refused() { [[ $(asks) == *silent* ]]; }
check "it reaches nothing" refused
check "it gets a rule" ask service update --detach --allow-from asker:80 sealed
check "and is answered" within 60 asks
check "they are removed" ask service rm asker blue sealed

echo "== the power of all machines fails"
facts() {
    ask service inspect web --format '{{json .Spec}} {{json .Endpoint.VirtualIPs}}' &&
        ask network ls && ask node ls --format '{{.ID}} {{.Hostname}}'
}
before=$(facts)
for host in $hosts; do power_off "$host"; done
for host in $hosts; do start "$host"; done
same() { diff <(echo "$before") <(facts); }
check "services, networks and nodes are the same afterwards" within 90 same
check "all replicas answer by the name, from each machine" within 120 answers web
check "and from outside" outside

echo "== a link gets narrower while a container reads from another machine"
on m1 shoal exec client-m1 truncate -s 30M /www/large
on w1 shoal exec client-w1 sh -c 'wget -qO- http://client-m1/large | wc -c' >"$work/read" &
reader=$!
received() { [ "$(on w1 cat /sys/class/net/eth0/statistics/rx_bytes)" -gt "$1" ]; }
within 20 received 5000000 >/dev/null
narrow() { on w1 ip link set eth0 mtu 1400 && ip link set w1 mtu 1400 && kill -0 $reader; }
check "the MTU of w1 is 1400 from now on" narrow
complete() { [ "$(cat "$work/read")" = 31457280 ]; }
check "all data arrives" within 120 complete
ip link set w1 mtu 1500

echo "== the address of a host changes"
shut_down w1
number[w1]=23
start w1
check "w1 lacks the address that the others know, and says what to do" within 120 grep -o 'set advertise-addr' "$work/w1.log"
on w1 sh -c 'mkdir -p /etc/shoal; echo "advertise-addr = \"192.0.2.23\"" >/etc/shoal/daemon.toml'
check "it is configured, and w1 votes again" within 120 vote
check "all replicas answer, from each machine" within 120 answers web

echo "== a host is taken out"
check "w1 is drained" ask node update --availability drain w1
empty() { ask service ps web --format json | jq -es 'all(.Node != "w1" or .State != "running")' >/dev/null; }
check "its tasks run elsewhere" within 90 empty
check "it becomes a worker" ask node demote w1
check "it leaves the cluster" on w1 shoal leave --force
hosts="m1 m2"
check "all replicas answer on the others" answers web
hosts="m1 m2 w1"
check "the managers forget it" ask node rm w1
check "it joins again" on w1 sh -c "${joins[0]}"
check "and gets a container" on w1 shoal run -d --name client-w1 --restart always --network blue demo:1 serve

echo "== all machines are off for 100 days, and their certificates expire"
for host in $hosts; do power_off "$host"; done
for host in $hosts; do days=100 start "$host"; done
check "the managers accept a change" within 120 ask service update --detach --force web
check "the worker gets a new container" within 120 on w1 shoal run --rm --network blue demo:1 date +%F
check "all replicas answer, from each machine" within 120 answers web

finish
