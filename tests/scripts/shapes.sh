#!/usr/bin/env bash
# Makes the same calls to Debian's Docker Engine and to Shoal, and compares the answers and events field by field. It
# rewrites tests/tests/lab/shapes/docker.txt, with which CI repeats the comparison. Needs root.
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/build.sh
deps

build_tests --quiet
in_build test --test it -- --ignored lab::shapes
in_build test --test it -- lab::shapes
