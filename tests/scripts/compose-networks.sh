#!/usr/bin/env bash
# Records what the containers of tests/testdata/compose/networks see under Docker Compose 5.5 on Debian's Docker Engine. CI compares
# Shoal's answers with those: compose-networks.sh [PROGRAM]      (default: a build of this checkout)
# Compose comes from conda-forge, into target/compose-5.5. Needs micromamba and root.
set -eu
repo=$(realpath "$(dirname "$0")/../..")
data=$repo/tests/testdata/compose/networks programs=$repo/target/compose-5.5 name=networks$$
. "$repo/deploy/build.sh"
. "$repo/deploy/checks.sh"
deps lab test
shoal=$(program_or_build "${1:-}")
work=$(mktemp -d /var/tmp/shoal.XXXXXX)
lab() { "$shoal" lab --name "$name" "$@"; }
on() { lab exec "$1" -- env DOCKER_CONFIG="$work" DOCKER_HOST=unix:///run/docker.sock "${@:2}"; }
trap 'lab down >/dev/null 2>&1 || true; rm -rf "$work"' EXIT
echo "{}" >"$work/config.json"
[ -e "$programs/bin/docker-compose" ] || micromamba create -y -q -p "$programs" -c conda-forge docker-compose=5.5
mkdir "$work/cli-plugins"
ln -s "$programs/bin/docker-compose" "$work/cli-plugins"

"$data/image.sh" "$work/image"
lab up --managers 1 --workers 1 --no-cluster >/dev/null
# Docker gets the host's network for itself.
lab stop m1 w1
on w1 "$data/outside.sh" "$work/image"
on m1 sh -c "setsid dockerd --data-root $work/root --storage-driver vfs --oom-score-adjust 0 --dns 127.0.0.1 \
    --cgroup-parent /shoal/$name/m1 >$work/docker.log 2>&1 </dev/null &"
within 60 on m1 docker version >/dev/null
on m1 docker image import --change 'ENV PATH=/bin' "$work/image.tar" 127.0.0.1:1/tools:1 >/dev/null
on m1 "$data/steps.sh" docker "$work/image" >"$work/answers"
cp "$work/answers" "$data/answers.txt"
