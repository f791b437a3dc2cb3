#!/usr/bin/env bash
# Runs real applications on two servers with systemd, cgroups v2, AppArmor and a firewall, and reboots one under writes:
#     servers.sh ufw|firewalld [PROGRAM]      (default: target/release/shoal)
# The applications run on w1, and their clients ask m1. Before Shoal is installed, m1 is a router for a network behind
# it, and w1 is none. Both have their IPv6 default route from router advertisements.
# PostgreSQL, Redis and nginx are built from Debian's packages (vm/images), and come from a registry with a self-signed certificate
# and a password. They must answer across machines, be confined by AppArmor, and survive a firewall reload and a reinstallation.
# A reboot must lose no acknowledged write, and the hosts' routes must not change. A run takes two cores for 15 minutes or more.
# A debug build is too slow for this. On a busy machine, PATIENCE (default 4) multiplies all time limits.
set -uo pipefail
repo=$(cd "$(dirname "$0")/../../.." && pwd)
firewall=${1:-}
[[ $firewall =~ ^(ufw|firewalld)$ ]] || { echo "usage: servers.sh ufw|firewalld [PROGRAM]" >&2; exit 2; }
shoal=${2:-$repo/target/release/shoal}
. "$repo/deploy/deps.sh"
. "$repo/tests/scripts/vm/registry.sh"
if [ -z "${INSIDE_LAN:-}" ]; then
    deps lab test || exit 1
    have psql || install_packages postgresql-client || exit 1
    build_images
    # shellcheck disable=SC2181 # `||` would switch off `set -e`
    [ $? -eq 0 ] || exit 1
fi
hosts="m1 w1" systemd=bare patience=${PATIENCE:-4} debian_extra=apparmor,iptables,ufw,firewalld VM_PACKAGES=radvd
. "$repo/tests/scripts/vm/lan.sh" "$firewall" "$shoal"
m1=192.0.2.${number[m1]}

echo "== a registry, a router, and two servers with $firewall"
start_registry 192.0.2.1 "$work/registry" || { echo "servers: the registry does not start" >&2; exit 1; }
echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
echo 'interface lan { AdvSendAdvert on; MaxRtrAdvInterval 10; AdvDefaultLifetime 600; prefix 2001:db8::/64 {}; };' \
    >"$work/radvd.conf"
"$cache/packages/radvd/usr/sbin/radvd" --nodaemon --config "$work/radvd.conf" --pidfile "$work/radvd.pid" 2>/dev/null &
for host in $hosts; do
    ip route add "198.51.${number[$host]}.0/24" via "192.0.2.${number[$host]}"
    start "$host"
done
check "each has booted" within 240 each true
[ "$failed" -eq 0 ] || finish

# Port 23 is this script's way in. The others are Shoal's, and those that the applications publish.
ports="23/tcp 2377/tcp 4789/udp 80/tcp 5432/tcp"
with_ufw() {
    on "$1" sh -ec "for port in $ports; do ufw allow \$port; done; systemctl enable ufw; ufw --force enable" &&
        on "$1" sh -c 'iptables -S FORWARD | grep -qx -- "-P FORWARD DROP"'
}
with_firewalld() {
    on "$1" sh -ec "firewall-offline-cmd --add-port=${ports// / --add-port=}
        firewall-offline-cmd --zone=trusted --add-interface=behind
        systemctl enable --now firewalld; until firewall-cmd --state; do sleep 2; done"
}
check "$firewall admits only $ports" all "with_$firewall"
[ "$failed" -eq 0 ] || finish

# A network behind a host, with one machine on it. A reboot removes it.
network_behind() {
    local net=198.51.${number[$1]}
    on "$1" sh -ec "ip netns add behind; ip link add behind type veth peer eth0 netns behind
        ip addr add $net.1/24 dev behind; ip link set behind up
        ip -n behind addr add $net.2/24 dev eth0; ip -n behind link set eth0 up; ip -n behind route add default via $net.1"
}
all network_behind
on m1 sysctl -q net.ipv4.ip_forward=1

# The routes of a host that lead over no link of Shoal's, and whether it forwards from and to the network behind it.
manners() {
    on "$1" sh -c 'ip route; ip -6 route' | grep -vE ' dev (shoal0|sh[bx])| metric 4000007368' | sed 's/ expires [0-9]*sec//; s/ *$//' | sort
    on "$1" ip netns exec behind busybox ping -c 1 -W 5 192.0.2.1 >/dev/null && echo "forwards outwards"
    ping -c 1 -W 5 "198.51.${number[$1]}.2" >/dev/null && echo "forwards inwards"
    return 0
}
note_manners() { manners "$1" >"$work/$1.manners"; grep -q '^default via fe80.* proto ra' "$work/$1.manners"; }
has_its_manners() { diff "$work/$1.manners" <(manners "$1"); }
check "both have a default route from router advertisements" within 30 all note_manners
check "m1 forwards for others, and w1 does not" \
    sh -c "grep forwards '$work/m1.manners' && ! grep forwards '$work/w1.manners'"

echo "== Shoal"
check "install.sh installs the package" each sh -c 'sh /files/package/install.sh && sync'
check "other bridges of the hosts do not pass their frames to the firewall" \
    each grep -x 0 /proc/sys/net/bridge/bridge-nf-call-iptables
check "init on m1" init
[ "$failed" -eq 0 ] || finish
check "w1 joins" on w1 sh -c "$(head -n1 "$work/joins")"
on m1 sh -c "echo '$(cat "$work/registry/registry.crt")' >/tmp/registry.crt"
check "the registry's certificate is set once" ask registry set "$registry" --ca /tmp/registry.crt
check "and so is the login" on m1 sh -c "echo $password | shoal login --username ops --password-stdin $registry"

echo "== PostgreSQL, Redis and nginx on w1"
# A pull keeps an emulated machine so busy that it may miss heartbeats, and lose the tasks that wait for the image.
for name in $applications; do
    patience=$((patience * 3)) check "w1 pulls $name" on w1 shoal image pull "$registry/$name:1"
done
both_ready() { [ "$(nodes | wc -w)" = 2 ]; }
check "both machines are ready" within 30 both_ready
ask network create -d overlay --attachable blue >/dev/null
service() { ask service create --detach --constraint node.hostname==w1 --network blue "$@"; }
check "a service of nginx" service --name nginx -p 80:80 "$registry/nginx:1"
check "a service of PostgreSQL" service --name postgres -p 5432:5432 --mount src=postgres,dst=/data \
    --stop-grace-period 2m "$registry/postgres:1"
check "a container of Redis" on w1 shoal run -d --name redis --restart on-failure --memory 256m --stop-timeout 120 --network blue \
    -v redis:/var/lib/redis "$registry/redis:1"
ask image import /files/demo.tar demo:1 >/dev/null
check "a client on m1" ask run -d --name client --network blue demo:1 idle
[ "$failed" -eq 0 ] || finish

sql() { PGCONNECT_TIMEOUT=20 psql --no-psqlrc --quiet -At -v ON_ERROR_STOP=1 --host "$m1" --username postgres "$@"; }
redis() { ask exec client sh -c "printf '%s\r\nQUIT\r\n' '$1' | nc -w 10 redis 6379" | grep -x "$2."; }
page() { "$@" | grep -x 'served by nginx'; }
all_serve() {
    check "nginx answers from outside, through m1" within 150 page curl -sS --max-time 10 "http://$m1/"
    check "and by its name, to the client on m1" within 30 page ask exec client timeout 30 wget -qO- http://nginx/
    check "PostgreSQL answers from outside, through m1" within 150 sql -c 'show server_version'
    check "Redis answers by its name, to the client on m1" within 60 redis PING +PONG
}
all_serve
[ "$failed" -eq 0 ] || finish
check "a container reaches the world outside" \
    on w1 shoal exec redis bash -c "exec 3<>/dev/tcp/${registry/://}"
first_processes() { on w1 sh -c 'for name in nginx postgres redis-server; do pgrep --oldest --exact $name || exit; done'; }
confined() {
    local pid pids
    pids=$(first_processes) || return
    for pid in $pids; do
        on w1 sh -c "grep -x 0::/shoal/.* /proc/$pid/cgroup && grep -x 'shoal-default (enforce)' /proc/$pid/attr/current" || return
        echo
    done
}
check "each has a cgroup of version 2, and AppArmor confines it" confined
# in_demo EXPECTED OPTIONS COMMAND…: runs a container on m1, whose output must be this line.
in_demo() {
    # shellcheck disable=SC2086 # a list of options
    ask run --rm --network none $2 demo:1 "${@:3}" | tr -d '\r' | grep -xF "$1"
}
enforced='shoal-default (enforce)' profile=(cat /proc/self/attr/current)
check "the profile holds for exec" grep -xF "$enforced" <(ask exec client "${profile[@]}")
check "for a user without new privileges, with init and a terminal" \
    in_demo "$enforced" '--user 1000 --security-opt no-new-privileges --init -t' "${profile[@]}"
check "not for a privileged container" in_demo unconfined --privileged "${profile[@]}"
may_mount=(sh -c 'mount -t tmpfs tmpfs /tmp 2>/dev/null && echo mounted || echo refused')
check "it refuses a mount despite SYS_ADMIN" in_demo refused '--cap-add SYS_ADMIN' "${may_mount[@]}"
check "unless the user switches it off" in_demo mounted '--cap-add SYS_ADMIN --security-opt apparmor=unconfined' "${may_mount[@]}"
check "a limit of memory limits swap, and init's output can be written to" \
    in_demo 67108864 '--init --memory 64m' sh -c 'cat /sys/fs/cgroup/memory.swap.max >/proc/1/fd/1'
check "the hosts have the routes and forward what they did before" all has_its_manners

echo "== the firewall is reloaded, the units restart, and the package is installed again"
# An emulated machine may be silent for longer than the managers wait, and then its tasks are replaced. Redis is no task.
redis_process() { on w1 pgrep --oldest --exact redis-server; }
before=$(redis_process)
reload_ufw() { on "$1" ufw reload; }
# On an emulated machine, the reload may outlast the 25 s that D-Bus waits for its answer.
reload_firewalld() { on "$1" sh -c 'firewall-cmd --reload || until firewall-cmd --state; do sleep 2; done'; }
check "$firewall reloads" all "reload_$firewall"
check "nginx answers again" within 30 page curl -sS --max-time 10 "http://$m1/"
check "shoal-shutdown.service restarts" on w1 systemctl restart shoal-shutdown
check "install.sh runs again, and restarts the daemon" on w1 sh /files/package/install.sh
check "Redis was not touched" test "$before" -eq "$(redis_process)"
check "and limits still hold" grep -x 268435456 <(on w1 shoal exec redis cat /sys/fs/cgroup/memory.max)

echo "== w1 reboots under writes"
check "Redis has a key in its memory" within 30 redis 'SET key kept' +OK
check "PostgreSQL has a table" within 60 sql -c 'create table if not exists writes (n serial)'
while echo 'insert into writes default values returning n;'; do sleep 0.05; done | sql >"$work/acknowledged" 2>&1 &
writes() { [ "$(grep -cx '[0-9]\+' "$work/acknowledged")" -ge 50 ]; }
check "a client writes" within 60 writes
shut_down w1 reboot
check "PostgreSQL has told the client why it ends" grep -m1 -o 'terminating connection due to administrator command' "$work/acknowledged"
start w1
check "w1 is back" within 240 on w1 shoal info --format '{{.Name}}'
all_serve
was_clean() {
    local log
    log=$(ask service logs --raw postgres) || { echo "$log"; return 1; }
    ! grep -E 'was interrupted|not properly shut down' <<<"$log" || return
    log=$(on w1 shoal logs postgres.1) && grep -o 'database system was shut down at .*' <<<"$log"
}
check "PostgreSQL's log says that it was shut down cleanly" was_clean
nothing_lost() {
    local last
    last=$(grep -x '[0-9]\+' "$work/acknowledged" | tail -n1)
    [ "$(sql -c "select count(*) from writes where n <= $last")" = "$last" ] && echo "$last rows"
}
check "every acknowledged write is there" nothing_lost
check "Redis has saved its key" redis 'GET key' kept
check "and its last words are in its log" on w1 sh -c 'shoal logs redis | grep -o "ready to exit.*"'
network_behind w1
check "the hosts have the routes and forward what they did before" within 15 all has_its_manners

finish
