#!/usr/bin/env bash
# release.sh --build COMMIT       builds the program of a commit, and prints its path; the sources stay beside it
# release.sh COMMIT               records what that release has promised in tests/testdata/releases/COMMIT, for the tests
# release.sh --behaviour COMMIT   adds to that record only the answers for the cases of tests/testdata/behaviour that it lacks
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/build.sh
if [ $# -ne 1 ] && { [ $# -ne 2 ] || [[ $1 != --build && $1 != --behaviour ]]; }; then
    echo "usage: release.sh [--build | --behaviour] COMMIT" >&2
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
    # Without optimisation, which takes too long, but like a release in all else.
    (cd "$sources" && CARGO_TARGET_DIR=$releases/target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 \
        CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false cargo build --locked --quiet -p shoal --bin shoal)
    cp "$releases/target/debug/shoal" "$program"
fi
if [ "$1" = --build ]; then
    echo "$program"
    exit
fi
deps
build_program --quiet --example release
[ "$1" != --behaviour ] || exec "$built/examples/release" behaviour "$program" "tests/testdata/releases/$commit"
"$built/examples/release" record "$program" "$sources" "tests/testdata/releases/$commit"
CARGO_TARGET_DIR=$releases/target tests/scripts/digests.sh "$sources" "tests/testdata/releases/$commit/histories.zst"
