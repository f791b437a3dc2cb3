#!/usr/bin/env bash
# Tries Shoal with programs that Debian 12 does not have: Podman 5, Kubernetes, CoreDNS, grpcurl, Traefik, rclone, restic 0.20, and
# Docker's command 29. They come from conda-forge, into target/newer, as does OpenTofu for clients.sh. Needs micromamba and root.
# With --fetch, it only downloads them. SHOAL=PROGRAM tries that program, and not a build of the sources.
set -euo pipefail
[ -z "${SHOAL:-}" ] || { SHOAL_TEST_PROGRAM=$(realpath -e "$SHOAL") && export SHOAL_TEST_PROGRAM; } || exit 2
cd "$(dirname "$0")/../.."
. deploy/build.sh
deps

dir=$PWD/target/newer
if [ ! -e "$dir/bin/kube-apiserver" ] || [ ! -e "$dir/bin/restic" ]; then
    micromamba create -y -q -p "$dir" -c conda-forge podman=5 kubernetes-{server,node,client}=1.34 etcd coredns \
        grpcurl traefik=3 docker-cli=29 opentofu=1 terraform-provider-docker=4 rclone=1 restic=0.20
fi
[ "$*" != --fetch ] || exit 0
build_tests --quiet
in_build test --test it -- --ignored --test-threads 1 lab::guests::newer lab::engine lab::guides::traefik \
    lab::sockets lab::api_cluster::command lab::guides::tutorial lab::guides::api lab::guides::kubernetes
mkdir -p "$dir/only-restic" && ln -sf ../bin/restic "$dir/only-restic/restic"
PATH=$dir/only-restic:$PATH in_build test --test it -- --test-threads 1 lab::snapshots:: --skip slow_
