#!/usr/bin/env bash
# Injects real faults into a lab of three managers and two workers, and prints a table: faults.sh [MINUTES [ROW…]]
# Tries each row once, then repeats all of them until the time is over (default: 10 minutes). Clients write all the
# time. The exit status is 0 if no acknowledged write was lost and nothing was assigned twice.
# The managers' disks are ext4 in image files. EXT4_IOC_SHUTDOWN cuts their power.
# The rows kill and stop processes, damage files, fill disks, fail and delay syncs, and cut hosts off. They also delete a worker's
# rules, links, addresses and routes, which must all come back. tests/tests/faults.rs cuts the power in CI, and tries more with --full.
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/build.sh
if [ "$(id -u)" -ne 0 ]; then
    echo "faults: run as root: it mounts file systems and stops processes" >&2
    exit 1
fi
deps
build_program --quiet --example faults
exec "$built/examples/faults" "${@:-10}"
