#!/usr/bin/env bash
# Asks a route with wrk (HTTP/1.1) and h2load (HTTP/2) through each of three lab hosts, from outside and over TLS, while the
# cluster changes. Fails if a request does. Then it cuts the power of each host.
# The changes are a release, a rollback, a renewal, a drain, killed daemons and an upgrade.
#
#   tests/scripts/routes.sh [OLD [NEW]]     two different builds with routes; by default the quick and the release build
set -uo pipefail
repo=$(realpath "$(dirname "$0")/../..")
[ "$(id -u)" -eq 0 ] || { echo "routes: run as root" >&2; exit 1; }
. "$repo/deploy/build.sh"
. "$repo/deploy/checks.sh"
deps lab test || exit 1
old=$(program_or_build "${1:-}") || exit 1
shoal=$(realpath "${2:-$repo/target/release/shoal}")
name=routes$$ work=$(mktemp -d /var/tmp/shoal.XXXXXX) hosts="m1 m2 m3" floating=172.31.0.250
lab() { "$shoal" lab --name "$name" "$@"; }
ask() { lab exec "${manager:-m1}" -- "$shoal" "$@"; }
trap 'xargs -r kill <"$work/pids"; lab down >/dev/null; rm -rf "$work"' EXIT
cd "$work" && : >pids && lab up --managers 3 --workers 0 --daemon "$old" >/dev/null || exit 1
switch=/proc/$(cut -d' ' -f1 "/var/lib/shoal-lab/$name/switch/init.pid")/ns/net

# outside ADDRESS COMMAND…: runs a client on the lab's router, for which the name has this address.
outside() {
    [ -e "$work/hosts-$1" ] || echo "$1 shop.example" >"$work/hosts-$1"
    # shellcheck disable=SC2016 # for the inner shell
    nsenter --net="$switch" unshare --mount sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' "$work/hosts-$1" "${@:2}"
}
page() { outside "$1" curl -sSf -m "${2:-5}" --noproxy '*' --cacert issuer.pem https://shop.example/; }
serial() { nsenter --net="$switch" openssl s_client -connect "$1:443" -servername shop.example </dev/null 2>/dev/null | openssl x509 -noout -serial; }
is_back() { lab exec "$1" -- "$shoal" info | grep -q 'Managers reached: yes$' && ask cluster upgrade --check >/dev/null; }

# clients ADDRESS: asks in rounds, so that each report is complete, until the file `stop` exists.
clients() {
    until [ -e stop ]; do outside "$1" wrk -t 1 -c 4 -d 3s --timeout 12s -s pace.lua https://shop.example/; done >"wrk-$1" 2>&1 &
    until [ -e stop ]; do outside "$1" h2load -n 120 -c 2 -m 4 --rps 20 https://shop.example/; done >"h2load-$1" 2>&1
    wait
}
echo 'function delay() return 50 end' >pace.lua

# under_load COMMAND…
under_load() {
    local n status=0
    rm -f stop
    for n in 11 12 13; do clients 172.31.0.$n & done
    "$@" >said 2>&1 || { cat said; status=1; }
    touch stop
    wait
    grep -E 'Socket errors|Non-2xx|unable' wrk-* && status=1
    grep -E '^requests:' h2load-* | grep -v ' 120 succeeded' && status=1
    awk '/requests in/ { wrk += $1 } /^requests:/ { h2 += $8 } END { print wrk " by wrk, " h2 " by h2load"; exit !(wrk && h2) }' wrk-* h2load-* &&
        return $status
}

demo_image demo.tar
for host in $hosts; do lab exec "$host" -- "$shoal" image import demo.tar demo >/dev/null; done
nsenter --net="$switch" "$repo/tests/scripts/pebble.sh" . 172.31.0.1 90 shop.example=172.31.0.13 || exit 1
ask cluster update --acme-directory https://172.31.0.1:14000/dir --acme-ca "$work/pebble.pem"
ask network create -d overlay --opt encrypted front >/dev/null
ask address create $floating >/dev/null
check "a service with a route" ask service create -q --name web --network front --route shop.example:80 --replicas 2 \
    --update-order start-first --rollback-order start-first demo serve
for n in 11 12 13; do check "172.31.0.$n has a valid certificate" within 60 page 172.31.0.$n; done
[ "$failed" -eq 0 ] || exit 1

renewed() { local n; for n in 11 12 13; do [ "$(serial 172.31.0.$n)" != "$1" ] || return; done; }
drain() {
    local host
    host=$(ask service ps web -f desired-state=running --format '{{.Node}}' | head -n1)
    ask node update --availability drain --wait "$host" && ask node update --availability active "$host"
}
# restart VERB PROGRAM HOST…
restart() {
    local host
    for host in "${@:3}"; do
        lab "$1" "$host" && sleep "${down_seconds:-0}" && lab start --daemon "$2" "$host" && within 60 is_back "$host" || return
    done
}
with_role() { ask node ls --format '{{.Hostname}} {{.ManagerStatus}}' | awk -v role="$1" '$2 == role { print $1; exit }'; }
# shellcheck disable=SC2016 # for the host's shell
runs() { local host; for host in $hosts; do [ "$(lab exec "$host" -- sh -c 'readlink /proc/$(pgrep -f "^shoal proxy" | xargs)/exe')" = "$1" ] || return; done; }
# shellcheck disable=SC2086 # a list of names
upgrade() { restart stop "$shoal" $hosts && within 30 runs "$shoal"; }

check "a release" under_load ask service update -q --env-add RELEASE=2 web
check "a rollback" under_load ask service rollback -q web
check "a renewal" under_load within 100 renewed "$(serial 172.31.0.11)"
check "a drain" under_load drain
down_seconds=3 check "a killed daemon" under_load restart kill "$old" "$(with_role Reachable)"
down_seconds=3 check "a killed leader" under_load restart kill "$old" "$(with_role Leader)"
check "an upgrade, until only new proxies run" under_load upgrade

# lose HOST: prints how long the floating address was silent.
lose() {
    local begin n
    begin=$(date +%s%3N)
    lab power-off "$1" >/dev/null
    for n in 1 2 3; do [ "m$n" = "$1" ] || page 172.31.0.1$n 12 >"other-$n" 2>&1 || echo "m$n" >>lost & done
    within 10 page $floating 1.5 >/dev/null || return
    echo "the floating address answers after $(($(date +%s%3N) - begin)) ms"
    wait
    [ ! -e lost ] || { cat other-*; return 1; }
}
is_held() { ask address ls --format '{{.Holder}} {{.Standby}}{{.Problem}}' | grep -q '^m. m.$' && ask service ls | grep -q 2/2; }
for host in $hosts; do
    within 60 is_held >/dev/null
    check "$host loses its power, with the address on $(ask address ls --format '{{.Holder}}'), and the others answer" lose "$host"
    lab start --daemon "$shoal" "$host" >/dev/null
    check "$host serves again" within 90 page "172.31.0.1${host#m}"
    within 60 is_back "$host" >/dev/null
done
echo "routes: $passed passed, $failed failed, after $SECONDS s"
[ "$failed" -eq 0 ]
