#!/usr/bin/env bash
# Repeats tests of the lab, and counts their failures: repeat.sh TRIES NAME…
# For example, managers that were replaced and return: repeat.sh 20 survive::recovery
# NAME is a part of the tests' names. The outputs of failed tries stay in target/repeat.
# The tests of `upgrade` need `upgrade.sh --build` first.
# SHOAL_TEST_RELOADS=100 repeat.sh 1 ingress::reloads reloads the hosts' firewalls 100 times under load, while tcpdump watches the underlay.
set -euo pipefail
cd "$(dirname "$0")/../.."
tries=${1:-}
if ! [[ $tries =~ ^[1-9][0-9]*$ ]] || [ $# -lt 2 ]; then
    echo "usage: repeat.sh TRIES NAME…" >&2
    exit 2
fi
shift
. deploy/build.sh
deps
program=$(build_tests --quiet --message-format json-render-diagnostics |
    jq -r 'select(.target.src_path // "" | endswith("/tests/tests/main.rs")).executable // empty')
kept=$PWD/target/repeat
mkdir -p "$kept"
cd tests
tests=$("$program" --list "$@" | sed -n 's/: test$//p')
[ -n "$tests" ] || { echo "repeat: no test has such a name: $*" >&2; exit 2; }
failures=0
printf '%6s %9s  %s\n' tries failures test
for test in $tests; do
    failed=0
    for ((try = 1; try <= tries; try++)); do
        if "$program" --exact "$test" >"$kept/now" 2>&1; then continue; fi
        failed=$((failed + 1))
        mv "$kept/now" "$kept/${test//::/.}.$try"
    done
    printf '%6d %9d  %s\n' "$tries" "$failed" "$test"
    failures=$((failures + failed))
done
exit $((failures > 0))
