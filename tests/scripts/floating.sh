#!/usr/bin/env bash
# Measures how long a floating address is silent after its holder has lost power. Repeats this ROUNDS times (20) in a lab
# of one manager and three workers. The time runs from the start of `lab power-off` until a published port answers at
# the address, over IPv4 and IPv6. Fails if a round takes more than 10 s.
#
#   tests/scripts/floating.sh [ROUNDS] [PROGRAM]
set -euo pipefail
rounds=${1:-20}
shoal=$(realpath "${2:-$(dirname "$0")/../../target/release/shoal}")
lab=floating$$
v4=172.31.0.250
v6=fd5a:10ab::250
work=$(mktemp -d)
lab() { "$shoal" lab --name "$lab" "$@"; }
at() { lab exec "$1" -- "$shoal" "${@:2}"; }
trap 'lab down >/dev/null; rm -r "$work"' EXIT
lab up --managers 1 --workers 3 >/dev/null

# The client is the lab's router, which keeps its caches of neighbours from round to round.
router=/proc/$(cut -d' ' -f1 "/var/lib/shoal-lab/$lab/switch/init.pid")/ns/net
answers() { nsenter --net="$router" curl -sf --noproxy '*' --max-time 0.2 -o /dev/null "http://$1/"; }

cp "$(command -v busybox)" "$work/busybox"
echo well >"$work/index.html"
tar -C "$work" -cf "$work/page.tar" busybox index.html
at m1 image import "$work/page.tar" page >/dev/null
at m1 service create --name web --constraint node.role==manager -p 80:80 page /busybox httpd -f -h / >/dev/null
at m1 node update --label-add edge=no m1 >/dev/null
for address in $v4 $v6; do at m1 address create "$address" --constraint node.labels.edge!=no >/dev/null; done

took=()
for round in $(seq "$rounds"); do
    until [ "$(at m1 address ls --format '{{.Holder}} {{.Standby}}{{.Problem}}' | grep -c '^w. w.$')" = 2 ] &&
        [ "$(at m1 node ls | grep -c Ready)" = 4 ] && answers $v4 && answers "[$v6]"; do sleep 0.2; done
    # Takes turns with the holders of both addresses, at any moment between two announcements.
    holder=$(at m1 address ls --format '{{.Holder}}' | sed -n "$((round % 2 + 1))p")
    sleep "1.$((RANDOM % 10))"
    begin=$(date +%s%N)
    lab power-off "$holder" >/dev/null
    until { answers $v4 && answers "[$v6]"; } || (($(date +%s%N) - begin > 60000000000)); do sleep 0.05; done
    took+=($((($(date +%s%N) - begin) / 1000000)))
    printf 'round %3d: %s switched off, the next answer after %d ms\n' "$round" "$holder" "${took[-1]}" >&2
    until ! at m1 address ls --format '{{.Holder}}' | grep -x "$holder" >/dev/null; do sleep 0.2; done
    lab start "$holder" >/dev/null
done
mapfile -t sorted < <(printf '%s\n' "${took[@]}" | sort -n)
echo "ms from the loss of the holder's power to the next answer"
printf '%8s %8s %8s %8s\n' rounds min p50 max
printf '%8d %8d %8d %8d\n' "$rounds" "${sorted[0]}" "${sorted[$((rounds / 2))]}" "${sorted[-1]}"
((sorted[-1] <= 10000))
