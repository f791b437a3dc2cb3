#!/usr/bin/env bash
# One of three managers catches up on 50 MB of the log over 5 Mbit/s with a round trip of 100 ms, while the others keep
# their leader: catch-up.sh [PROGRAM]. All timers have their defaults.
# shellcheck disable=SC2317 # `check` and `within` call the functions
set -uo pipefail
repo=$(realpath "$(dirname "$0")/../..")
[ "$(id -u)" -eq 0 ] || { echo "catch-up: run as root" >&2; exit 1; }
. "$repo/deploy/build.sh"
. "$repo/deploy/checks.sh"
deps lab test || exit 1
shoal=$(program_or_build "${1:-}") || exit 1

configs=167 config_bytes=300000
# The link needs 80 s for the bytes alone.
limit_s=180
name=catchup$$
dir=/var/lib/shoal-lab/$name
work=$(mktemp -d /var/tmp/shoal.XXXXXX)
link=
lab() { "$shoal" lab --name "$name" "$@"; }
at() { lab exec "$1" -- "$shoal" "${@:2}"; }
trap '[ -z "$link" ] || kill "$link"; lab down >/dev/null; rm -rf "$work"' EXIT

leaderships() { cat "$dir"/hosts/*/daemon.log | grep -c 'this manager leads'; }
has_three_voters() { [ "$(at m1 node ls | grep -c 'Leader\|Reachable')" = 3 ]; }
# A manager answers from its own state, and only once that has all committed entries.
lists() { at "$1" config ls | grep -w "$2" >/dev/null; }
write() { at "$leader" node update --label-add "at=$SECONDS" "$leader" >/dev/null; }
is_no_finding() { ! grep ManagerMissing <<<"$(at "$leader" doctor)"; }

lab up --managers 3 --workers 0 >/dev/null && within 30 has_three_voters >/dev/null || exit 1
leader=$(at m1 node ls --format json | sed -n 's/.*"Hostname":"\([^"]*\)".*"ManagerStatus":"Leader".*/\1/p')
read -r slow other < <(printf '%s\n' m1 m2 m3 | grep -vx "$leader" | xargs)
lab stop "$slow" >/dev/null || exit 1
for n in $(seq $configs); do
    head -c $config_bytes /dev/urandom >"$work/config"
    at "$leader" config create "c$n" "$work/config" >/dev/null || exit 1
done

switch=/proc/$(cut -d' ' -f1 "$dir/switch/init.pid")/ns/net
nsenter --net="$switch" python3 "$repo/tests/scripts/slow-link.py" br0 "$slow" 5mbit 100 >"$work/link" &
link=$!
within 10 grep ready "$work/link" >/dev/null || exit 1
before=$(leaderships) began=$SECONDS refused=0 finding=
lab start "$slow" >/dev/null || exit 1
until lists "$slow" "c$configs" 2>/dev/null || [ $((SECONDS - began)) -ge $limit_s ]; do
    write || refused=$((refused + 1))
    [ -n "$finding" ] || finding=$(at "$leader" doctor 2>&1 | grep 'stays behind the leader' | head -1)
    sleep 1
done
took=$((SECONDS - began))
carried=$(nsenter --net="$switch" tc -s qdisc show dev near | awk '/Sent/ { print int($2 / 1e6) }')

check "$slow has the last config after $took s" lists "$slow" "c$configs"
check "the link has carried the log only once: $carried MB" test "$carried" -ge 50 -a "$carried" -le 60
check "the others have kept their leader" test "$(leaderships)" = "$before" -a "$before" -gt 0
check "the leader has accepted each write" test $refused = 0
check "doctor has named the manager that stayed behind" test -n "$finding"
check "doctor no longer names it" within 15 is_no_finding
lab power-off "$other" >/dev/null || exit 1
check "without $other, a write succeeds over the slow link" within 15 write

echo "catch-up: $passed passed, $failed failed, after $SECONDS s"
exit "$((failed > 0))"
