#!/usr/bin/env bash
# release.sh --build COMMIT   builds the program of a commit, and prints its path
# release.sh COMMIT           records what that release has promised in tests/testdata/releases/COMMIT, for the tests
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/deps.sh
if [ $# -ne 1 ] && { [ $# -ne 2 ] || [ "$1" != --build ]; }; then
    echo "usage: release.sh [--build] COMMIT" >&2
    exit 2
fi
commit=$(git rev-parse --verify --short=7 "${*: -1}^{commit}")
releases=$(realpath -m "${CARGO_TARGET_DIR:-target}")/releases
sources=$releases/$commit
program=$releases/shoal-$commit

if [ ! -x "$program" ]; then
    deps build >&2
    rm -rf "$sources"
    mkdir -p "$sources"
    # Releases share their compiled dependencies. With the time of its commit, a changed file could pass for compiled.
    git archive "$commit" | tar -xm -C "$sources"
    (cd "$sources" && CARGO_TARGET_DIR=$releases/target cargo build --locked --quiet -p shoal --bin shoal)
    cp "$releases/target/debug/shoal" "$program"
fi
if [ "$1" = --build ]; then
    echo "$program"
    exit
fi
deps
cargo build --locked --quiet --workspace --bin shoal --example release
exec "$releases/../debug/examples/release" "$program" "$sources" "tests/testdata/releases/$commit"
