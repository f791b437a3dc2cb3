#!/usr/bin/env bash
# Three members of etcd form their cluster, although their health check needs its quorum: members.sh [PROGRAM]. Without
# --resolve-early they do not. It runs in a lab, with the etcd and etcdctl of PATH, or else Debian's.
set -euo pipefail
repo=$(realpath "$(dirname "$0")/../..")
if [ "$(id -u)" -ne 0 ]; then
    echo "members: run as root" >&2
    exit 1
fi
. "$repo/deploy/build.sh"
deps lab test
shoal=$(program_or_build "${1:-}")
have etcdctl || install_packages etcd-server etcd-client

name=members$$
work=$(mktemp -d)
lab() { "$shoal" lab --name "$name" "$@"; }
at() { lab exec "$1" -- "$shoal" "${@:2}"; }
trap 'lab down >/dev/null; rm -r "$work"' EXIT

mkdir -p "$work"/root/{bin,etc,tmp}
cp /bin/busybox "$work/root/bin/sh"
# Older versions of Go ask the resolver before /etc/hosts without this file.
echo 'hosts: files dns' >"$work/root/etc/nsswitch.conf"
for program in "$(command -v etcd)" "$(command -v etcdctl)"; do
    cp "$program" "$work/root/bin"
    for library in $(ldd "$program" 2>/dev/null | grep -o '/[^ ]*' || true); do
        cp --parents "$library" "$work/root"
    done
done
tar -C "$work/root" -cf "$work/etcd.tar" .

lab up --managers 1 --workers 1 >/dev/null
for host in m1 w1; do
    at "$host" image import "$work/etcd.tar" etcd:local >/dev/null
done
at m1 network create --driver overlay back >/dev/null
at m1 network update --policy enforce back >/dev/null

# members SERVICE FLAG…
members() {
    local own="$1-{{.Task.Slot}}"
    at m1 service create --quiet --name "$1" --replicas 3 --network back --no-resolve-image "${@:2}" \
        --allow-from "$1:2380" --allow-from "$1:2379" \
        --mount "source=$own,target=/data" --env ETCD_DATA_DIR=/data/etcd --env "ETCD_NAME=$own" \
        --env ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380 --env "ETCD_INITIAL_ADVERTISE_PEER_URLS=http://$own:2380" \
        --env ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 --env "ETCD_ADVERTISE_CLIENT_URLS=http://$own:2379" \
        --env "ETCD_INITIAL_CLUSTER=$1-1=http://$1-1:2380,$1-2=http://$1-2:2380,$1-3=http://$1-3:2380" \
        --health-cmd '/bin/etcdctl endpoint health' --health-start-period 10s --health-start-interval 1s \
        --health-interval 2s --update-monitor 1s etcd:local /bin/etcd >/dev/null
}

if members late --timeout 30s 2>/dev/null || [ "$(at m1 service ls --format '{{.Replicas}}')" != 0/3 ]; then
    echo "members: expected a service without a healthy task" >&2
    exit 1
fi
echo "ok  without --resolve-early, no member is healthy after 30 s"
at m1 service rm late >/dev/null

members etcd --resolve-early --timeout 120s
at m1 exec etcd.1 /bin/etcdctl --endpoints etcd:2379 put key kept >/dev/null
echo "ok  with it, all three are, and the VIP takes a write"

at m1 service update --quiet --force --timeout 180s etcd >/dev/null
[ "$(at m1 exec etcd.3 /bin/etcdctl get --print-value-only key)" = kept ]
echo "ok  after a rolling update, the members have found each other at their new addresses"
