#!/usr/bin/env bash
# Simulates the managers' consensus with any number of seeds on all cores, and prints a line of counts at the end:
#   simulate.sh COUNT [FIRST] [MUTANT]    the seeds FIRST (1) to FIRST + COUNT - 1; a mutant until it is noticed
#   simulate.sh seed SEED [MUTANT]        every event of one seed
#   simulate.sh --check                   as in test.sh --full: clippy, the seeds that once failed, 500 others, and each mutant
#   simulate.sh --short                   as in CI, without optimisation: 20 seeds, and one mutant
# The exit status is 0 if all checks passed. Add a seed that failed to manager/raft/simulate/regressions.txt.
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/build.sh
deps build

# With the whole workspace selected, all dependencies are those of the tests. Only two crates are compiled again.
simulated=(--features shoal-raft/sim --bin shoal-simulate --test simulation)
if [ "$*" = --short ]; then
    in_build build --quiet --features shoal-raft/sim --bin shoal-simulate --example supervisor
    "$built/shoal-simulate" 20
    status=0
    "$built/shoal-simulate" 20 NoSync >/dev/null || status=$?
    [ $status -eq 1 ] || { echo "simulate: a log that is not synced is not noticed" >&2; exit 1; }
    exit
fi
for crate in shoal-raft shoal-state; do
    simulated+=(--config "profile.quick.package.$crate.opt-level=3")
done

if [ "$*" = --check ]; then
    in_build clippy "${simulated[@]}" -- -D warnings
    # One test at a time, because each uses all cores.
    in_build test "${simulated[@]}" -- --test-threads=1
    exit
fi
in_build build --quiet "${simulated[@]}"
exec "$built/shoal-simulate" "$@"
