#!/usr/bin/env bash
# Tries Docker's API with its real clients: Docker 20.10 and 29, Ansible, OpenTofu and Prometheus. Docker 29 and OpenTofu come
# from conda-forge, into target/newer. Needs micromamba and root. With --fetch, it only installs them.
# tests/testdata/clients lists the stack files that these clients refuse or read differently.
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/build.sh
deps

tests/scripts/newer.sh --fetch
[ -e "$docker_files/usr/bin/docker" ] || (unpack docker.io)
have ansible-playbook || install_packages ansible
[ "$*" != --fetch ] || exit 0
build_tests --quiet
in_build test --test it -- --ignored --test-threads 1 lab::api_cluster lab::api_host
