#!/usr/bin/env bash
# Runs COUNT seeded histories of the real state and leader, on all cores: histories.sh COUNT [availability|claims].
# `availability` checks the laws of replacements, and `claims` that no slot starts on other data than its own. The default
# is both. CI runs a few hundred of each.
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/deps.sh
[[ ${1:-} =~ ^[0-9]+$ && ${2:-claims} =~ ^(availability|claims)$ ]] ||
    { echo "usage: histories.sh COUNT [availability|claims]" >&2; exit 2; }
deps build
count=$1 cores=$(nproc) status=0 runs=()
tests=(cargo test --locked --profile "${PROFILE:-release}" -p shoal-control --test decide --quiet)
"${tests[@]}" --no-run
for ((core = 0; core < cores; core++)); do
    first=$((count * core / cores))
    SHOAL_TEST_FIRST_SEED=$first SHOAL_TEST_HISTORIES=$((count * (core + 1) / cores - first)) \
        "${tests[@]}" -- "${2:-availability}::" "${2:-claims}::" &
    runs+=($!)
done
for run in "${runs[@]}"; do wait "$run" || status=1; done
[ $status -ne 0 ] || echo "histories: all $count have passed"
exit $status
