#!/usr/bin/env bash
# Three members of etcd form their cluster, although their health check needs its quorum: members.sh [PROGRAM]. By hostnames they
# need --resolve-early. By the names of slots they need nothing, and neither do two standbys of PostgreSQL.
# It runs in a lab, with Debian's PostgreSQL, and the etcd and etcdctl of PATH, or else Debian's.
# It deploys with both `up` and `stack deploy`.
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
chmod 1777 "$work/root/tmp"
echo postgres:x:999:999::/tmp:/bin/sh >"$work/root/etc/passwd"
cp -rL --parents /usr/share/zoneinfo/UTC "$work/root"
cp "$(command -v etcd)" "$(command -v etcdctl)" "$work/root/bin"
postgres=usr/lib/postgresql/$(basename "$docker_files"/usr/lib/postgresql/*)
tar -cf - -C "$docker_files" "$postgres"/{bin/{postgres,initdb,psql,pg_basebackup},lib/{plpgsql,dict_snowball,libpqwalreceiver}.so} \
    --exclude=man usr/share/postgresql | tar -xf - -C "$work/root"
for program in "$work"/root/bin/etcd* "$work/root/$postgres"/*/*; do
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

at m1 service rm etcd >/dev/null

cat >"$work/etcd.yaml" <<'END'
services:
  db:
    image: etcd:local
    command: [/bin/etcd]
    environment:
      ETCD_NAME: "db.{{.Task.Slot}}"
      ETCD_DATA_DIR: /tmp/etcd
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://db.{{.Task.Slot}}:2380"
      ETCD_ADVERTISE_CLIENT_URLS: "http://db.{{.Task.Slot}}:2379"
      ETCD_INITIAL_CLUSTER: db.1=http://db.1:2380,db.2=http://db.2:2380,db.3=http://db.3:2380
    healthcheck: {test: [CMD, /bin/etcdctl, endpoint, health], interval: 2s, start_period: 60s, start_interval: 1s}
    deploy: {replicas: 3}
END
cat >"$work/postgres.yaml" <<'END'
services:
  db:
    image: etcd:local
    user: postgres
    environment: {SLOT: "{{.Task.Slot}}", PGDATA: /tmp/data, PGHOST: db.1, PATH: "/$POSTGRES/bin:/bin"}
    command:
      - sh
      - -ec
      - |
        if [ $$SLOT = 1 ]; then
          initdb --no-sync --auth trust
          printf 'host all all all trust\nhost replication all all trust\n' >>$$PGDATA/pg_hba.conf
        else
          until pg_basebackup --write-recovery-conf --checkpoint fast --no-sync -D $$PGDATA; do sleep 1; done
        fi
        exec postgres -c 'listen_addresses=*' -c unix_socket_directories= -c jit=off -c shared_buffers=16MB
    healthcheck: {test: [CMD, psql, -h, 127.0.0.1, -c, select], interval: 2s, start_period: 60s, start_interval: 1s}
    deploy: {replicas: 3}
END
sql() { at m1 exec "$1_db.3" psql -At -h "$2" -c "$3"; }
for verb in up deploy; do
    for kind in etcd postgres; do
        if [ $verb = up ]; then
            how=(up -p "$verb$kind" -f "$work/$kind.yaml")
        else
            how=(stack deploy -c "$work/$kind.yaml" "$verb$kind")
        fi
        lab exec m1 -- env POSTGRES="$postgres" "$shoal" "${how[@]}" >"$work/log" 2>&1 || { cat "$work/log"; exit 1; }
    done
    at m1 exec "${verb}etcd_db.1" /bin/etcdctl --endpoints db.2:2379 put key kept >/dev/null
    [ "$(at m1 exec "${verb}etcd_db.1" /bin/etcdctl --endpoints db.3:2379 get --print-value-only key)" = kept ]
    echo "ok  under $verb, etcd has formed its cluster from db.1, db.2 and db.3"
    sql "${verb}postgres" db.1 "alter system set synchronous_standby_names = '2 (*)'" >/dev/null
    sql "${verb}postgres" db.1 'select pg_reload_conf()' >/dev/null
    sql "${verb}postgres" db.1 'set synchronous_commit = remote_apply; create table kept as select 7' >/dev/null
    for standby in db.2 db.3; do
        [ "$(sql "${verb}postgres" $standby 'select *, pg_is_in_recovery() from kept')" = '7|t' ]
    done
    echo "ok  under $verb, PostgreSQL's standbys db.2 and db.3 have the row of db.1"
done
