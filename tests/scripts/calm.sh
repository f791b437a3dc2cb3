#!/usr/bin/env bash
# Shows that a healthy cluster has no false finding, while services are updated, leaders are killed and all cores are busy:
# calm.sh [MINUTES], by default 10. Needs root. SHOAL=PROGRAM uses an existing build.
# The findings that count are those about a path, a policy or a limit.
set -uo pipefail
cd "$(dirname "$0")/../.." || exit
. deploy/build.sh
. deploy/checks.sh
deps build lab || exit
shoal=$(program_or_build "${SHOAL:-}") || exit
work=$(mktemp -d)
burners=()

lab() { "$shoal" lab --name calm "$@"; }
ask() { lab exec "${manager:-m1}" -- shoal "$@"; }
finish() {
    [ ${#burners[@]} -eq 0 ] || kill "${burners[@]}"
    lab down >/dev/null 2>&1
    rm -rf "$work"
}
trap finish EXIT
trap 'exit 130' INT TERM

lab up --managers 3 --workers 2 >/dev/null || exit
demo_image "$work/demo.tar"
for host in m1 m2 m3 w1 w2; do lab exec $host -- shoal image import "$work/demo.tar" demo:1 >/dev/null || exit; done
ask network create -d overlay blue >/dev/null && ask network create -d overlay red >/dev/null || exit
ask network create -d overlay strict >/dev/null && ask network update --policy enforce strict >/dev/null || exit
ask service create -q --name web --replicas 6 --network blue --network red --network strict --allow-from caller:80 \
    --limit-cpu 0.5 --limit-memory 64m --update-monitor 0s demo:1 serve >/dev/null || exit
ask service create -q --name caller --network strict --stop-grace-period 0s demo:1 sh -c 'while sleep 0.2; do timeout 1 wget -qO- web; done' >/dev/null || exit
ask service create -q --name client --mode global --network blue demo:1 idle >/dev/null || exit
for _ in $(seq "$(nproc)"); do
    sh -c 'while :; do :; done' &
    burners+=($!)
done

end=$((SECONDS + ${1:-10} * 60))
rounds=0
while [ $SECONDS -lt $end ]; do
    rounds=$((rounds + 1))
    ask service update -q --force web >/dev/null 2>&1
    ask doctor --format '{{.Code}} {{.Host}} {{.Message}}' >>"$work/found" 2>/dev/null
    [ $((rounds % 3)) -eq 0 ] || continue
    leader=$(ask node ls --format json | jq -r 'select(.Raft == "leader") | .Hostname')
    for host in m1 m2 m3; do [ "$host" = "$leader" ] || manager=$host; done
    lab kill "$leader" >/dev/null && lab start "$leader" >/dev/null
    # A manager keeps a limited number of events.
    within 30 ask events --since 10m --until 0s --filter type=node >>"$work/found"
done

probes() { ask support -o - | jq -e '[.Overview.Networks[].PathsPassed | select(. > 0)] | select(length == 3) | add'; }
has_no_finding() { ! grep -E 'Path(Broken|Narrow|DropsTcp|Lossy)|PolicyDrops|CpuThrottled|MemoryNearLimit|ControlPortBlocked' "$work/found"; }
check "paths of all three networks are probed" within 30 probes
check "no false finding or condition in $rounds updates, with $((rounds / 3)) leaders killed" has_no_finding
[ "$failed" -eq 0 ]
