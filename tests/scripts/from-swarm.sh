#!/usr/bin/env bash
# Moves Debian's PostgreSQL from a worker of a real Swarm to Shoal and back, with the commands of docs/guides/swarm.md.
# Needs root.
set -euo pipefail
cd "$(dirname "$0")/../.."
repo=$PWD
. deploy/build.sh
. tests/scripts/vm/registry.sh
deps
build_images

work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
export SHOAL_TEST_POSTGRES=$work/image.tar
skopeo copy --quiet "oci:$images:postgres" "docker-archive:$SHOAL_TEST_POSTGRES:localhost/postgres:1"
build_tests --quiet
in_build test --test it -- --ignored lab::guides::swarm
