#!/usr/bin/env bash
# Sends GB gigabytes over an encrypted overlay that loses and reorders packets, and compares the checksums of both ends:
# tunnel.sh [--vm] GB [PROGRAM]
#
# It tries the WireGuard that this machine has. With --vm it tries that of Debian's kernel, and needs an optimised program.
set -euo pipefail
repo=$(realpath "$(dirname "$0")/../..")
. "$repo/deploy/build.sh"
[ "${1:-}" != --vm ] || { vm=1; shift; }
[[ ${1:-} =~ ^[1-9][0-9]*$ ]] || { echo "usage: tunnel.sh [--vm] GB [PROGRAM]" >&2; exit 2; }
files=$(mktemp -d)
trap 'rm -r "$files"' EXIT
echo "$1" >"$files/gigabytes"
ln -s "$(program_or_build "${2:-}")" "$files/shoal"
ln -s "$(command -v tc)" "$(command -v cksum)" "$files"
if [ -n "${vm:-}" ]; then
    VM_MINUTES=$((5 + 5 * $1)) "$repo/tests/scripts/vm.sh" "$repo/tests/scripts/vm/stream.sh" "$files"/*
else
    FILES=$files sh "$repo/tests/scripts/vm/stream.sh"
fi
