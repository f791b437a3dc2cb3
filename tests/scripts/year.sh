#!/usr/bin/env bash
# A bad year in half an hour: year.sh [SEED [STEPS]], by default a random seed and 200 steps. Needs root.
# An operator does random things to a lab of three managers and three workers, which runs nginx and two PostgreSQL servers.
# Fails if an acknowledged commit is lost, if a database has two servers, or if a request to nginx fails. A request may fail
# through a host that is away, and for 8 s after the loss of another: tests/examples/year/outages.rs has the exact rules.
# Then come faults that stay until the clients of a route, a floating address and an encrypted overlay are answered again, on one
# host, on one manager with two workers, and on six hosts. With 0 steps, the script begins with these.
# Last come failures that are milder than a power cut, on one, two and three hosts, under clients that never stop:
#     shutdown   a host shuts down in order, and boots while no manager answers
#     disk       the leader's disk hangs, and a task crashes; also with three managers
#     path       no packet of an overlay passes between two hosts
# `year.sh --partial [FAULT [MANAGERS+WORKERS]]` runs only these, or one of them.
# SHOAL=PROGRAM uses an existing build, with examples/year beside it. SHOAL_TEST_KEEP=1 keeps the lab of a failed run.
set -euo pipefail
repo=$(realpath "$(dirname "$0")/../..")
if [ "$(id -u)" -ne 0 ]; then
    echo "year: run as root" >&2
    exit 1
fi
only_partial='' faults="shutdown disk path" shapes=''
if [ "${1:-}" = --partial ]; then
    only_partial=yes faults=${2:-$faults} shapes=${3:-}
    set -- 0 0
fi
seed=${1:-$RANDOM}
. "$repo/deploy/build.sh"
. "$repo/tests/scripts/vm/registry.sh"
deps lab test
steps=${2:-200}
[ "$steps" = 0 ] || build_images
if [ -z "${SHOAL:-}" ]; then
    deps build
    cd "$repo"
    build_program --quiet --example year
    SHOAL=$built/shoal
fi

work=$(mktemp -d)
# Daemons restart from this copy, so a build during the run changes nothing.
cp "$SHOAL" "$work/shoal"
operator=
finish() {
    if [ -n "$operator" ]; then
        kill "$operator" 2>/dev/null || true
        [ -z "${SHOAL_TEST_KEEP:-}" ] || return 0
        for lab in {1..8}; do "$work/shoal" lab --name "test-$operator-$lab" down &>/dev/null || true; done
    fi
    rm -rf "$work"
}
trap finish EXIT
trap 'exit 130' INT TERM

run() {
    TMPDIR=$work "$(dirname "$SHOAL")/examples/year" "$work/shoal" "$@" &
    operator=$!
    wait "$operator" || return 1
    operator=
}

if [ -z "$only_partial" ]; then
    echo "year: seed $seed"
    if [ "$steps" != 0 ]; then
        for name in nginx postgres; do skopeo copy --quiet "oci:$images:$name" "docker-archive:$work/$name.tar:$name:1"; done
        run "$work" "$seed" "$steps"
    fi
    for shape in 1+0 1+2 3+3; do run --lasting "$seed" $shape; done
fi
# Each has a lab of its own, so the others run after a failure too, unless that lab is kept.
failures=0
for fault in $faults; do
    usual="1+0 1+1 1+2"
    [ "$fault" != disk ] || usual="$usual 3+0"
    for shape in ${shapes:-$usual}; do
        run --partial "$fault" "$shape" || failures=$((failures + 1))
        [ "$failures" = 0 ] || [ -z "${SHOAL_TEST_KEEP:-}" ] || exit 1
    done
done
[ "$failures" = 0 ]
