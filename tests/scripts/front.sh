#!/usr/bin/env bash
# Asks a published port 200 times a second, from outside and through all four hosts of a lab, each time on a new connection.
# Meanwhile the hosts are upgraded, and the service is updated in both orders.
# Fails if a request does, or if a connection that was opened before the upgrade breaks.
#
#   tests/scripts/front.sh [OLD [PROGRAM]]      OLD is a program or a commit; by default the last release
set -euo pipefail
repo=$(realpath "$(dirname "$0")/../..")
if [ "$(id -u)" -ne 0 ]; then
    echo "front: run as root" >&2
    exit 1
fi
. "$repo/deploy/build.sh"
deps lab test
have hey || install_packages hey
old=${1:-580a2f86}
[ -f "$old" ] || old=$("$repo/tests/scripts/release.sh" --build "$old")
old=$(realpath "$old")
shoal=$(program_or_build "${2:-}")

name=front$$
work=$(mktemp -d)
declare -A address=([m1]=172.31.0.11 [w1]=172.31.0.101 [w2]=172.31.0.102 [w3]=172.31.0.103)
asking=() holding=()
lab() { "$shoal" lab --name "$name" "$@"; }
at() { lab exec "$1" -- "$shoal" "${@:2}"; }
trap 'kill "${asking[@]}" "${holding[@]}" 2>/dev/null || true; lab down >/dev/null; rm -r "$work"' EXIT
lab up --managers 1 --workers 3 --daemon "$old" >/dev/null
outside=(nsenter --net="/proc/$(cut -d' ' -f1 "/var/lib/shoal-lab/$name/switch/init.pid")/ns/net")

mkdir -p "$work/root/cgi-bin"
cp "$(command -v busybox)" "$work/root/busybox"
echo well >"$work/root/index.html"
cat >"$work/root/cgi-bin/client" <<'END'
#!/busybox sh
printf 'Content-Type: text/plain\n\n%s\n' "$REMOTE_ADDR"
END
chmod +x "$work/root/cgi-bin/client"
tar -C "$work/root" -cf "$work/page.tar" .
for host in "${!address[@]}"; do lab exec "$host" -- "$old" image import "$work/page.tar" page >/dev/null; done
create() { lab exec m1 -- "$old" service create --quiet --no-resolve-image --stop-grace-period 2s "$@" >/dev/null; }
lab exec m1 -- "$old" network create --driver overlay front >/dev/null
create --name web --network front -p 80:80 --replicas 2 --constraint node.role==worker page /busybox httpd -f -h /
create --name echo -p 7:7 --constraint node.hostname==w1 page /busybox nc -ll -p 7 -e /busybox cat

# within SECONDS COMMAND…
within() {
    local end=$((SECONDS + $1))
    until "${@:2}" &>/dev/null; do
        ((SECONDS < end)) || { echo "front: not within $1 s: ${*:2}" >&2; exit 1; }
        sleep 0.2
    done
}
# Whether the tasks see the client's address through all hosts.
is_seen() {
    for ip in "${address[@]}"; do
        "${outside[@]}" curl -sf --noproxy '*' "http://$ip/cgi-bin/client" | grep -Eq '172\.31\.0\.1(]|$)' || return
    done
}
# Sends lines on one connection, and ends if one does not come back.
hold() {
    exec 3<>"/dev/tcp/$1/7"
    while echo line >&3 && read -r -t 5 _ <&3; do sleep 0.05; done
}
for host in "${!address[@]}"; do
    within 30 "${outside[@]}" curl -sf --noproxy '*' "http://${address[$host]}/"
    # Without job control, bash would make its children ignore SIGINT, at which hey reports.
    env --default-signal=INT "${outside[@]}" hey -z 1h -c 5 -q 10 -t 5 -disable-keepalive "http://${address[$host]}/" >"$work/$host" &
    asking+=($!)
    "${outside[@]}" bash -c "$(declare -f hold); hold ${address[$host]}" &
    holding+=($!)
done
begun=$SECONDS

for host in m1 w1 w2 w3; do
    lab stop "$host" >/dev/null
    lab start --daemon "$shoal" "$host" >/dev/null
    within 60 at m1 cluster upgrade --check
done
within 60 is_seen
echo "ok  after the upgrade, the tasks see the client through every host"
for order in stop-first start-first stop-first start-first; do
    at m1 service update --quiet --force --update-order $order --update-monitor 1s web >/dev/null
done
for replicas in 1 5 1; do at m1 service scale web=$replicas &>/dev/null; done
for _ in 1 2; do at m1 service update --quiet --force web >/dev/null; done
at m1 service update --quiet --constraint-add node.hostname!=w1 --constraint-add node.hostname!=w2 web >/dev/null
at m1 service update --quiet --constraint-rm node.hostname!=w2 --constraint-add node.hostname!=w3 web >/dev/null
echo "ok  six rolling updates, two changes of constraints, and three changes of the number of tasks"

for pid in "${holding[@]}"; do kill -0 "$pid" 2>/dev/null || { echo "front: an old connection broke" >&2; exit 1; }; done
echo "ok  the connections from before the upgrade go on"
kill -INT "${asking[@]}"
wait "${asking[@]}"
cd "$work"
answered=$(awk '$1 == "[200]" { all += $2 } END { print all + 0 }' "${!address[@]}")
echo "$answered requests were answered in $((SECONDS - begun)) s"
if grep -E '^ +\[[0-9]+\]' "${!address[@]}" | grep -Ev '\[200\]\s+[0-9]+ responses' || ((answered == 0)); then exit 1; fi
echo "ok  none failed"
