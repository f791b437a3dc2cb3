#!/usr/bin/env bash
# Takes the project of tests/testdata/compose through its steps with Docker Compose 5.5 on Debian's Docker Engine, and with
# Shoal on three hosts. It records Compose's answers for CI, and fails unless Shoal's differ just as differences.txt says.
# It also records the flags of Compose's `up`, and compares how the two split 20,000 generated commands.
#     compose-answers.sh [PROGRAM [docker|shoal]]      (default: a build of this checkout, and both)
# Compose comes from conda-forge, into target/compose-5.5. Needs micromamba and root.
set -eu
repo=$(realpath "$(dirname "$0")/../..")
data=$repo/tests/testdata/compose programs=$repo/target/compose-5.5 name=answers$$
. "$repo/deploy/build.sh"
. "$repo/deploy/checks.sh"
deps lab test
shoal=$(program_or_build "${1:-}")
work=$(mktemp -d /var/tmp/shoal.XXXXXX)
lab() { "$shoal" lab --name "$name" "$@"; }
on() { lab exec "$1" -- env PATH="$(dirname "$shoal"):$PATH" DOCKER_CONFIG="$work" DOCKER_HOST=unix:///run/docker.sock "${@:2}"; }
trap 'lab down >/dev/null 2>&1 || true; rm -rf "$work"' EXIT
echo "{}" >"$work/config.json"

if [ "${2:-docker}" = docker ]; then
    [ -e "$programs/bin/docker-compose" ] || micromamba create -y -q -p "$programs" -c conda-forge docker-compose=5.5
    "$programs/bin/docker-compose" up --help |
        sed -nE 's/^  (-., |    )(--[a-z-]+( [a-zA-Z]+)?)  .*/\1\2/p' | sed 's/^ *//' >"$repo/cli/testdata/compose-up.txt"
    (cd "$repo" && SHOAL_COMPOSE=$programs/bin/docker-compose cargo test --profile quick -p shoal-compose generated_lines)
    have tini-static || (unpack tini)
    mkdir "$work/cli-plugins"
    ln -s "$programs/bin/docker-compose" "$work/cli-plugins"
    lab up --managers 1 --workers 0 --no-cluster >/dev/null
    # Docker gets the host's network for itself.
    lab stop m1
    on m1 sh -c "setsid dockerd --data-root $work/root --storage-driver vfs --oom-score-adjust 0 --dns 127.0.0.1 \
        --cgroup-parent /shoal/$name/m1 >$work/docker.log 2>&1 </dev/null &"
    within 60 on m1 docker version >/dev/null
    on m1 "$data/image.sh" docker
    on m1 "$data/steps.sh" docker "$work/docker" >"$work/answers"
    cp "$work/answers" "$data/answers.txt"
    lab down >/dev/null
fi
if [ "${2:-shoal}" = shoal ]; then
    lab up --managers 1 --workers 2 >/dev/null
    for host in m1 w1 w2; do on $host "$data/image.sh" shoal; done
    on m1 "$data/compare.sh" "$work/shoal"
fi
