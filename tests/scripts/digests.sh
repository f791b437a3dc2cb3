#!/usr/bin/env bash
# digests.sh SOURCES FILE   writes to FILE the logs of the tests in SOURCES, with the digests that the code in SOURCES computes
# release.sh records a release with it. Equal files before and after a change show that the leader still proposes the same commands.
set -euo pipefail
[ $# -eq 2 ] || { echo "usage: digests.sh SOURCES FILE" >&2; exit 2; }
SHOAL_TEST_LOGS=$(mktemp -d)
export SHOAL_TEST_LOGS
trap 'rm -rf "$SHOAL_TEST_LOGS"' EXIT
tests() { env -C "$1" cargo test --locked --quiet --profile quick -p shoal-state -p shoal-control --test it --test decide -- "${@:2}"; }
tests "$1" --skip slow_ --skip recorded::
tests "$1" --ignored --exact recorded::record
cp "$SHOAL_TEST_LOGS/histories.zst" "$2"
