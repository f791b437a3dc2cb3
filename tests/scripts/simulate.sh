#!/usr/bin/env bash
# Simulates the managers' consensus with any number of seeds on all cores, and prints a line of counts at the end:
#   simulate.sh COUNT [FIRST] [MUTANT]    the seeds FIRST (1) to FIRST + COUNT - 1; a mutant until it is noticed
#   simulate.sh seed SEED [MUTANT]        every event of one seed
#   simulate.sh --check                   as in test.sh --full: clippy, the seeds that once failed, 500 others, and each mutant
# The exit status is 0 if all checks passed. Add a seed that failed to manager/raft/simulate/regressions.txt.
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/deps.sh
deps build

# With the whole workspace selected, all dependencies are those of the tests. Only two crates are compiled again.
simulated=(--locked --workspace --features shoal-raft/sim --bin shoal-simulate --test simulation)
for crate in shoal-raft shoal-state; do
    simulated+=(--config "profile.dev.package.$crate.opt-level=3")
done

if [ "$*" = --check ]; then
    cargo clippy "${simulated[@]}" -- -D warnings
    # One test at a time, because each uses all cores.
    exec cargo test "${simulated[@]}" -- --test-threads=1
fi
cargo build --quiet "${simulated[@]}"
exec "${CARGO_TARGET_DIR:-target}/debug/shoal-simulate" "$@"
