#!/usr/bin/env bash
# Shows on a Debian with systemd that the package works: installation, upgrade, removal, purge, and a daemon that hangs.
# Takes 5 to 10 minutes, because the machine is emulated: package-test.sh [--rpm] [PROGRAM]
# PROGRAM is a build of shoal; default: builds one. --rpm tests the rpm, on Debian too. SUITE=trixie takes Debian 13
# instead of 12. With RELEASE=DIRECTORY, the upgrade is to the package of that release.
set -euo pipefail
repo=$(cd "$(dirname "$0")/../.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export COMPRESSION=none
PACKAGE_DIR=$work/old VERSION=0.0 "$repo/deploy/package.sh" "$@"
if [ -z "${RELEASE:-}" ]; then
    PACKAGE_DIR=$work/new "$repo/deploy/package.sh" "$@"
else
    [ "${1:-}" = --rpm ] && kind=x86_64.rpm || kind=amd64.deb
    mkdir "$work/new"
    cp "$RELEASE"/{*"$kind",install.sh,SHA256SUMS} "$work/new"
fi
"$repo/tests/scripts/debian.sh" "$repo/tests/tests/vm/package.sh" "$repo"/{deploy,proto} "$work/old" "$work/new"
