#!/usr/bin/env bash
# Runs the checks that need no root: shellcheck, format and clippy. All steps run, even after a failure.
#     lint.sh --full         also the client's build, rustdoc, and the examples in doc comments
#     lint.sh -p PACKAGE…    only these packages
set -uo pipefail
cd "$(dirname "$0")/.."
. deploy/build.sh
. deploy/steps.sh
deps build || exit 1

[ $# -eq 0 ] || [ "$*" = --full ] || selected=("$@")
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-1}

# The scripts in deploy/unchecked.txt are older than this check.
scripts() {
    find agent daemon deploy tests -name '*.sh' | grep -vxFf deploy/unchecked.txt | xargs shellcheck --external-sources
}

step_with shellcheck scripts scripts
step fmt cargo fmt "${selected[@]/#--workspace/--all}" --check
step clippy in_build clippy --all-targets --quiet -- -D warnings
if [ "$*" = --full ]; then
    # The program without its feature `host`. With the whole workspace selected, no dependency is checked again.
    step client in_build clippy --no-default-features --all-targets --quiet -- -D warnings
    # Include private items, because readers mostly look up those.
    RUSTDOCFLAGS=-Dwarnings step docs in_build doc --no-deps --document-private-items --keep-going --quiet
    step examples in_build test --no-fail-fast --doc --quiet
fi

echo "lint: $([ ${#failed[@]} -eq 0 ] && echo "all steps ok" || echo "failed steps: ${failed[*]}")"
[ ${#failed[@]} -eq 0 ]
