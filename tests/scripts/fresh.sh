#!/usr/bin/env bash
# Runs the quickstart of a release's archive in a fresh Debian 12 without a compiler: fresh.sh ARCHIVE
# That system is a temporary root on this machine's kernel. The time includes the installation of the lab's tools.
set -euo pipefail
[ $# -eq 1 ] || { echo "usage: fresh.sh ARCHIVE" >&2; exit 2; }
[ "$(id -u)" -eq 0 ] || { echo "fresh: run as root" >&2; exit 1; }
# shellcheck source=deploy/deps.sh
. "$(dirname "$0")/../../deploy/deps.sh"
have mmdebstrap || install_packages mmdebstrap
root=$(mktemp -d /var/tmp/shoal.XXXXXX)
trap 'rm -rf --one-file-system "$root"' EXIT
chmod 755 "$root"
mmdebstrap --quiet --variant=minbase bookworm "$root"
mkdir "$root/release" "$root/old"
tar --strip-components=1 -xf "$1" -C "$root/release"

begun=$SECONDS
# After a mere chroot, the lab could not change the propagation of its mounts. All mounts end with the namespace.
# shellcheck disable=SC2016 # for the inner shell
unshare --mount sh -ec '
    mount --bind "$0" "$0" && cd "$0"
    for dir in dev proc sys; do mount --rbind /$dir $dir; done
    pivot_root . old && cd / && umount --lazy /old
    exec env -i HOME=/root PATH=/usr/sbin:/usr/bin /release/deploy/quickstart.sh' "$root"
[ ! -e "$root/usr/bin/cc" ] || { echo "fresh: the quickstart has installed a compiler" >&2; exit 1; }
echo "fresh: a checked lab after $((SECONDS - begun)) s"
