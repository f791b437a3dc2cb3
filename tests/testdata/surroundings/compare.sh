#!/usr/bin/env bash
# Runs the cases of CI with Shoal, and fails unless its answers differ from Docker's recorded ones just as differences.txt says:
#     compare.sh DIRECTORY CGROUP
# It runs on a lab host whose daemon is stopped.
set -euo pipefail
here=$(dirname "$0")
mkdir -p "$1"
"$here/image.sh" "$1/image.tar"
"$here/judge.py" cases 0 >"$1/cases"
"$here/ask.sh" shoal "$1" "$2" >"$1/shoal.txt"
"$here/judge.py" recorded "$1/shoal.txt"
