#!/usr/bin/env bash
# Checks over COUNT seeded histories that no slot starts on other data than its own: histories.sh COUNT. CI runs 200.
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/deps.sh
[[ ${1:-} =~ ^[0-9]+$ ]] || { echo "usage: histories.sh COUNT" >&2; exit 2; }
deps build
SHOAL_TEST_HISTORIES=$1 exec cargo test --locked --release -p shoal-control --test decide claims::
