#!/usr/bin/env bash
# Upgrades a lab of three managers and two workers from one program to another, host by host, while clients write and ask
# for pages: upgrade.sh OLD_PROGRAM NEW_PROGRAM. The exit status is 0 if no write was lost, no request failed, and no task
# was restarted.
#
# upgrade.sh --build: builds only the program to which the tests upgrade (target/debug/shoal-next). It is this version with
# one more feature level, command and field.
set -euo pipefail
cd "$(dirname "$0")/.."
. deploy/deps.sh
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/debug

if [ "$*" = --build ]; then
    # The example is there for cargo: a build with tests or examples has other features than one without, and would
    # compile every dependency again.
    cargo build --locked --quiet --workspace --bin shoal --example supervisor --features shoal/next-level
    rm -f "$target/shoal-next"
    mv "$target/shoal" "$target/shoal-next"
    exit
fi
if [ $# -ne 2 ]; then
    echo "usage: upgrade.sh OLD_PROGRAM NEW_PROGRAM, or upgrade.sh --build" >&2
    exit 2
fi
if [ "$(id -u)" -ne 0 ]; then
    echo "upgrade: run as root: it enters the namespaces of containers" >&2
    exit 1
fi
deps
old=$(realpath "$1") new=$(realpath "$2")
cargo build --locked --quiet -p shoal -p shoal-tests --bin shoal --example upgrade
exec "$target/examples/upgrade" "$old" "$new"
