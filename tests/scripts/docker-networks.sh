#!/usr/bin/env bash
# Gives seeded sequences of network commands to Debian's Docker and to Shoal, and compares names and paths after each:
#     docker-networks.sh SEEDS      compares this many sequences
#     docker-networks.sh            records the sequences of tests/testdata/docker-networks.txt again
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/build.sh
[ $# -eq 0 ] || export SHOAL_TEST_SEEDS=$1
deps
build_tests --quiet
in_build test --test it -- --ignored names_and_paths_are_those_of_a_running_docker
