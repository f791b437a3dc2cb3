#!/usr/bin/env bash
# Runs seeded histories of a writable directory under `shoal up`: project-files.sh [PROGRAM [SEED…]]
# The default seeds are 1 to 20. The steps and the judges are in projects/files.py.
# A history has edits, writes of tasks, deploys from two clones and a tarball, failures, rollbacks, restores, and a daemon that is
# killed during a merge.
set -uo pipefail
repo=$(realpath "$(dirname "$0")/../..")
shoal=${1:-}
seeds=("${@:2}")
[ $# -gt 1 ] || seeds=({1..20})
. "$repo/tests/scripts/lab.sh"
deps projects || exit 1

on m1 "RESTIC_PASSWORD=a-long-random-password shoal snapshot setup $work/repository" >/dev/null || exit 1
cd "$work" || exit 1
for seed in "${seeds[@]}"; do
    check "history $seed" /usr/bin/python3 -Bu "$repo/tests/scripts/projects/files.py" "$shoal" "$name" "$seed"
done
finish
