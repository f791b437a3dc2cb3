#!/usr/bin/env bash
# Runs a script under Debian's own kernel in a temporary virtual machine: vm.sh SCRIPT [FILE...]
# For tests that need kernel features which this machine lacks (802.1Q, bonding, …). `sh` runs SCRIPT as root, as the
# only child of process 1, with the FILEs in /files. The machine has some programs of this one, and no network. Prints
# the script's output, and ends with its exit status. VM_PACKAGES names Debian packages that the machine has too.
set -euo pipefail
repo=$(cd "$(dirname "$0")/../.." && pwd)

[ $# -ge 1 ] || { echo "usage: vm.sh SCRIPT [FILE...]" >&2; exit 2; }
for file in "$@"; do
    [ -r "$file" ] || { echo "vm: cannot read $file" >&2; exit 2; }
done
# How many minutes a script may take.
limit=${VM_MINUTES:-7}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
. "$repo/tests/scripts/vm/machine.sh"

kernel
# shellcheck disable=SC2086 # a list of names
packages ${VM_PACKAGES:-}
system "$@"
until_off "${machine[@]}" -append "$append" -smp 2 -m 3072
