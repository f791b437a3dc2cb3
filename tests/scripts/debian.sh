#!/usr/bin/env bash
# Runs a script on a Debian with systemd, in a temporary virtual machine: debian.sh SCRIPT [FILE...]
# `sh` runs SCRIPT as root when the machine has booted, with the FILEs in /files. Prints the script's output, and ends
# with its exit status. The machine is emulated, so it needs no /dev/kvm, but it is slow. Its changes are lost.
# SUITE is the Debian: bookworm (12, the default) or trixie (13). mmdebstrap installs each once, into DEBIAN_CACHE
# (default target/debian).
set -euo pipefail
repo=$(cd "$(dirname "$0")/../.." && pwd)

[ $# -ge 1 ] || { echo "usage: debian.sh SCRIPT [FILE...]" >&2; exit 2; }
# How many minutes the machine may run.
limit=${DEBIAN_MINUTES:-10}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
. "$repo/tests/scripts/vm/machine.sh"
. "$repo/tests/scripts/vm/systemd.sh"

install_debian
files_disk "$@"
until_off "${machine[@]}" -append "$append" -smp 2 -m 2048 -nic user,model=virtio-net-pci \
    -drive "file=$debian/disk,format=raw,if=virtio,snapshot=on" "${files_drive[@]}"
