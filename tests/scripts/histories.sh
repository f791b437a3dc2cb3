#!/usr/bin/env bash
# Runs COUNT seeded histories of the real state and leader, on all cores:
#     histories.sh COUNT [availability|claims|snapshots|confinement]
# `availability` checks the laws of replacements, `claims` that no slot starts on other data than its own, and `snapshots` what a
# restore brings back. The default is these three, of which CI runs a few dozen histories. `confinement` has a user of one team make
# 500 random calls in each history.
# None of them may reach another team's stack.
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/deps.sh
[[ ${1:-} =~ ^[0-9]+$ && ${2:-claims} =~ ^(availability|claims|snapshots|confinement)$ ]] ||
    { echo "usage: histories.sh COUNT [availability|claims|snapshots|confinement]" >&2; exit 2; }
deps build
count=$1 cores=$(nproc) status=0 runs=()
of=(-p shoal-control --test decide) snapshots=(snapshots::a_slot_has histories::a_restore_gives)
case ${2:-} in
    '') laws=(availability:: claims:: "${snapshots[@]}") ;;
    snapshots) laws=("${snapshots[@]}") ;;
    confinement) of=(-p shoal-manager --lib) laws=(confinement::a_user) ;;
    *) laws=("$2::") ;;
esac
tests=(cargo test --locked --profile "${PROFILE:-release}" "${of[@]}" --quiet)
"${tests[@]}" --no-run
for ((core = 0; core < cores; core++)); do
    first=$((count * core / cores))
    SHOAL_TEST_FIRST_SEED=$first SHOAL_TEST_HISTORIES=$((count * (core + 1) / cores - first)) \
        "${tests[@]}" -- "${laws[@]}" &
    runs+=($!)
done
for run in "${runs[@]}"; do wait "$run" || status=1; done
[ $status -ne 0 ] || echo "histories: all $count have passed"
exit $status
