#!/usr/bin/env bash
# Runs the README's commands in a fresh Debian, which is a temporary root on this machine's kernel:
#     fresh.sh ARCHIVE     the quickstart of a release's archive, without a compiler
#     fresh.sh --sources   the quickstart and the short suite of the last commit, with this machine's Rust and crates, but no nextest
# SUITE is the Debian: bookworm (12, the default) or trixie (13). The times include the installation of packages.
# Its /etc/resolv.conf is a symlink, as with systemd-resolved.
set -euo pipefail
[ $# -eq 1 ] || { echo "usage: fresh.sh ARCHIVE, or fresh.sh --sources" >&2; exit 2; }
[ "$(id -u)" -eq 0 ] || { echo "fresh: run as root" >&2; exit 1; }
repo=$(realpath "$(dirname "$0")/../..")
# shellcheck source=deploy/deps.sh
. "$repo/deploy/deps.sh"
have mmdebstrap || install_packages mmdebstrap
suite=${SUITE:-bookworm}
root=$(mktemp -d /var/tmp/shoal.XXXXXX)
trap 'rm -rf --one-file-system "$root"' EXIT
chmod 755 "$root"
mmdebstrap --quiet --variant=minbase "$suite" "$root"
mkdir -p "$root"/{shoal,old,opt/rust,root/.cargo/registry}
# As with systemd-resolved.
ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"

toolchain='' crates=''
if [ "$1" = --sources ]; then
    deps build
    env -C "$repo" cargo fetch --locked --quiet --target "$(uname -m)-unknown-linux-gnu"
    toolchain=$(rustc --print sysroot) crates=${CARGO_HOME:-$HOME/.cargo}/registry
    git -C "$repo" archive HEAD | tar -x -C "$root/shoal"
else
    tar --strip-components=1 -xf "$1" -C "$root/shoal"
fi

# Runs a command in the root. After a mere chroot, the lab could not change the propagation of its mounts. All mounts end with the
# namespace.
in_root() {
    # shellcheck disable=SC2016 # for the inner shell
    suite=$suite toolchain=$toolchain crates=$crates unshare --mount sh -ec '
        mount --bind "$0" "$0" && cd "$0"
        for dir in dev proc sys; do mount --rbind /$dir $dir; done
        mount -t tmpfs -o nosuid,nodev,noexec,mode=755 tmpfs run
        [ "$suite" = bookworm ] || mount -t tmpfs -o nosuid,nodev tmpfs tmp
        install -D -m 644 /etc/resolv.conf run/systemd/resolve/stub-resolv.conf
        [ -z "$toolchain" ] || { mount --bind -o ro "$toolchain" opt/rust; mount --bind "$crates" root/.cargo/registry; }
        pivot_root . old && cd /shoal && umount --lazy /old
        exec env -i HOME=/root PATH=/usr/sbin:/usr/bin:/opt/rust/bin CARGO_NET_OFFLINE=true "$@"' "$root" "$@"
}

SECONDS=0
in_root deploy/quickstart.sh
echo "fresh: a checked lab after $SECONDS s"
if [ "$1" = --sources ]; then
    SECONDS=0
    in_root deploy/test.sh
    echo "fresh: the short suite has taken $SECONDS s more"
elif [ -e "$root/usr/bin/cc" ]; then
    echo "fresh: the quickstart has installed a compiler" >&2
    exit 1
fi
