#!/usr/bin/env bash
# Makes the same calls to Debian's Docker Engine and to Shoal, and compares the answers and events field by field. It
# rewrites tests/tests/lab/shapes/docker.txt, with which CI repeats the comparison. Needs root.
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/deps.sh
deps

# The same packages as in deploy/test.sh, so that nothing is compiled twice.
cargo build --locked --workspace --bins --tests --examples --quiet
cargo test --locked --workspace --test it -- --ignored lab::shapes
cargo test --locked --workspace --test it -- lab::shapes
