#!/usr/bin/env bash
# Runs the checks of CI that need neither root nor a clock: shellcheck, format, clippy, docs, the examples in docs, the simulation.
# Arguments select packages: lint.sh -p shoal-dns. All steps run, even after a failure.
set -uo pipefail
cd "$(dirname "$0")/.."
. deploy/deps.sh
. deploy/steps.sh
deps build || exit 1

packages=("$@")
[ $# -gt 0 ] || packages=(--workspace)

# The scripts in deploy/unchecked.txt are older than this check.
scripts() {
    find agent deploy tests -name '*.sh' | grep -vxFf deploy/unchecked.txt | xargs shellcheck --external-sources
}

if have shellcheck; then step scripts scripts; else echo "== scripts: SKIPPED, because shellcheck is not installed"; fi
step fmt cargo fmt "${packages[@]/#--workspace/--all}" --check
step clippy cargo clippy --locked "${packages[@]}" --all-targets --quiet -- -D warnings
# The program without its feature `host`. With the whole workspace selected, no dependency is checked again.
[ $# -gt 0 ] || step client cargo clippy --locked --workspace --no-default-features --all-targets --quiet -- -D warnings
# Include private items, because readers mostly look up those.
step docs env RUSTDOCFLAGS=-Dwarnings cargo doc --locked "${packages[@]}" --no-deps --document-private-items --quiet
step examples cargo test --locked "${packages[@]}" --no-fail-fast --doc --quiet
# The workspace's build does not include the simulation, so it is checked separately.
[ $# -gt 0 ] || step simulation tests/scripts/simulate.sh --check

echo "lint: $([ ${#failed[@]} -eq 0 ] && echo "all steps ok" || echo "failed steps: ${failed[*]}")"
[ ${#failed[@]} -eq 0 ]
