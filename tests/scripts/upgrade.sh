#!/usr/bin/env bash
# Upgrades a lab of three managers and two workers, host by host: upgrade.sh [OLD [NEW_PROGRAM]]. OLD is a program, or a
# commit that is built first; by default the last release. NEW_PROGRAM is by default a build of this checkout.
# The first lab has an object of each kind. In the second, clients write and ask for pages meanwhile. In the third, PostgreSQL gets rows.
# With EARLIER=PROGRAM of release 0.4, a further lab comes from there, and switches to its tunnels only under the new program.
# From a release before the last, all managers are upgraded together, also with a dead one, and a worker is left behind.
# The exit status is 0 if no object, write or row was lost, no request failed, and no task was restarted.
#
# upgrade.sh --build: builds only the program to which the tests upgrade (target/quick/shoal-next). It is this version with
# one more feature level, command and field.
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/build.sh

if [ "$*" = --build ]; then
    build_program --quiet --features shoal/next-level
    rm -f "$built/shoal-next"
    mv "$built/shoal" "$built/shoal-next"
    # The lab of the quickstart may still need the program.
    build_program --quiet
    exit
fi
if [ $# -gt 2 ]; then
    echo "usage: upgrade.sh [OLD [NEW_PROGRAM]], or upgrade.sh --build" >&2
    exit 2
fi
if [ "$(id -u)" -ne 0 ]; then
    echo "upgrade: run as root: it enters the namespaces of containers" >&2
    exit 1
fi
deps
old=${1:-220abb1e}
[ -f "$old" ] || old=$(tests/scripts/release.sh --build "$old")
build_program --quiet --example upgrade
"$built/examples/upgrade" "$old" "${2:-$built/shoal}"
tests=(lab::marks::postgres lab::project_files)
if [ -n "${EARLIER:-}" ]; then
    SHOAL_TEST_EARLIER=$(realpath -e "$EARLIER") && export SHOAL_TEST_EARLIER
    tests+=(lab::encrypted::upgrades)
fi
# Only a release with `up` can deploy the database.
! "$old" up --help >/dev/null 2>&1 ||
    SHOAL_TEST_RELEASE=$(realpath "$old") SHOAL_TEST_PROGRAM=$(realpath "${2:-$built/shoal}") \
        in_build test --quiet --test it -- --ignored "${tests[@]}"
