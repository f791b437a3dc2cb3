#!/usr/bin/env bash
# Moves Debian's PostgreSQL from a worker of a real Swarm to Shoal and back, with the commands of docs/guides/swarm.md.
# Needs root.
set -euo pipefail
cd "$(dirname "$0")/../.."
repo=$PWD
. deploy/deps.sh
. tests/scripts/vm/registry.sh
deps
build_images

work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
export SHOAL_TEST_POSTGRES=$work/image.tar
skopeo copy --quiet "oci:$images:postgres" "docker-archive:$SHOAL_TEST_POSTGRES:localhost/postgres:1"
# The same packages as in deploy/test.sh, so that nothing is compiled twice.
cargo build --locked --workspace --bins --tests --examples --quiet
cargo test --locked --workspace --test it -- --ignored lab::guides::swarm
