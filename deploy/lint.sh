#!/usr/bin/env bash
# Runs the checks that need no root: shellcheck, format and clippy. All steps run, even after a failure.
#     lint.sh --full         also the client's build, rustdoc, and the examples in doc comments
#     lint.sh -p PACKAGE…    only these packages
set -uo pipefail
cd "$(dirname "$0")/.."
. deploy/deps.sh
. deploy/steps.sh
deps build || exit 1

packages=("$@")
[ $# -gt 0 ] && [ "$*" != --full ] || packages=(--workspace)

# The scripts in deploy/unchecked.txt are older than this check.
scripts() {
    find agent daemon deploy tests -name '*.sh' | grep -vxFf deploy/unchecked.txt | xargs shellcheck --external-sources
}

step_with shellcheck scripts scripts
step fmt cargo fmt "${packages[@]/#--workspace/--all}" --check
step clippy cargo clippy --locked "${packages[@]}" --all-targets --quiet -- -D warnings
if [ "$*" = --full ]; then
    # The program without its feature `host`. With the whole workspace selected, no dependency is checked again.
    step client cargo clippy --locked --workspace --no-default-features --all-targets --quiet -- -D warnings
    # Include private items, because readers mostly look up those.
    step docs env RUSTDOCFLAGS=-Dwarnings cargo doc --locked --workspace --no-deps --document-private-items --keep-going --quiet
    step examples cargo test --locked --workspace --no-fail-fast --doc --quiet
fi

echo "lint: $([ ${#failed[@]} -eq 0 ] && echo "all steps ok" || echo "failed steps: ${failed[*]}")"
[ ${#failed[@]} -eq 0 ]
