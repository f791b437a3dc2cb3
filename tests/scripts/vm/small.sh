#!/usr/bin/env bash
# A virtual machine with 512 MiB and one core runs a manager, two replicas of nginx and a route: small.sh [PROGRAM]
set -euo pipefail
repo=$(cd "$(dirname "$0")/../../.." && pwd)
shoal=$(realpath "${1:-$repo/target/release/shoal}")
limit=10
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
. "$repo/tests/scripts/vm/machine.sh"
kernel
packages nginx

image=$work/image
mkdir -p "$image"/{etc,tmp,var/lib/nginx}
cp "$cache/packages/nginx/usr/sbin/nginx" "$image/nginx"
ldd "$image/nginx" | grep -oE '/[^ ]+' | xargs cp -L --parents -t "$image"
printf 'nobody:x:65534:65534::/:\n' >"$image/etc/passwd"
printf 'nogroup:x:65534:\n' >"$image/etc/group"
cat >"$image/etc/nginx.conf" <<'CONF'
daemon off;
pid /tmp/nginx.pid;
events {}
http {
    access_log off;
    server { location / { return 200 "nginx on $hostname\n"; } }
}
CONF
tar -C "$image" -cf "$work/nginx.tar" .

cat >"$work/script" <<'SCRIPT'
set -e
export PATH=/files:$PATH
within() {
    for _ in $(seq 120); do "$@" >/tmp/said 2>&1 && return; sleep 1; done
    cat /tmp/said /tmp/daemon.log
    return 1
}
page() { curl -fsS --max-time 20 --resolve web.localhost:443:192.0.2.2 --insecure "$@"; }
hostname small
ip link add eth0 type veth peer name wire
ip address add 192.0.2.2/24 dev eth0
ip link set wire up
ip link set eth0 up
ip route add default via 192.0.2.1
# An emulated processor is slow.
shoal daemon --raft-heartbeat 500ms >/tmp/daemon.log 2>&1 &
within shoal info
shoal init --advertise-addr 192.0.2.2 >/dev/null
shoal image import /files/nginx.tar nginx >/dev/null
shoal service create --quiet --no-resolve-image --name web --replicas 2 --route web.localhost:80 \
    nginx /nginx -c /etc/nginx.conf >/dev/null
within page https://web.localhost/
answers=$(page 'https://web.localhost/[1-1000]' | grep -c '^nginx on')
echo "$answers of 1000 requests were answered through the route"
grep -E '^(MemTotal|MemAvailable|AnonPages)' /proc/meminfo
[ "$answers" = 1000 ] && grep -qx 'oom_kill 0' /proc/vmstat
SCRIPT
cp "$shoal" "$work/shoal"
system "$work/script" "$work/shoal" "$work/nginx.tar"
until_off "${machine[@]}" -append "$append" -smp 1 -m 512
