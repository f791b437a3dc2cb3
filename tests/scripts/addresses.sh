#!/usr/bin/env bash
# Programs that remember addresses: addresses.sh [PROGRAM]. Debian's Redis Cluster has to accept writes after a release, a reboot of
# all hosts, a move and a stop. Sentinel has to fail over and back. No address may be in two tasks after partitions, power cuts and
# restarts without a manager.
# shellcheck disable=SC2016,SC2317 # inner shells expand the quoted text, and `check` calls the functions
set -uo pipefail
repo=$(realpath "$(dirname "$0")/../..")
shoal=${1:-}
. "$repo/tests/scripts/lab.sh"
have redis-cli || install_packages redis-tools || exit 1

# In Debian, the server is the program redis-check-rdb under another name.
redis_image() {
    local root=$work/root
    mkdir -p "$root/data" && tar -C "$root" -xf "$work/demo.tar" || return
    cp "$(command -v redis-check-rdb)" "$root/bin/redis-server"
    cp "$(command -v redis-cli)" "$root/bin"
    ldd "$root"/bin/redis-{server,cli} | grep -o '[[:space:]]/[^ ]*' | sort -u | xargs cp --parents --dereference -t "$root"
    tar -C "$root" -cf "$work/redis.tar" .
    for host in m1 w1; do on $host 'shoal image import redis.tar redis:1' >/dev/null || return; done
}
redis_image || exit 1

cat >"$work/cluster.yml" <<'YAML'
x-member: &member
  image: redis:1
  pull_policy: never
  command: redis-server --cluster-enabled yes --cluster-node-timeout 3000 --appendonly yes --protected-mode no --dir /data
  environment: {EDITION: "${EDITION:-1}"}
services:
  a: {<<: *member, volumes: ["a:/data"]}
  b: {<<: *member, volumes: ["b:/data"]}
  c: {<<: *member, volumes: ["c:/data"]}
volumes: {a: , b: , c: }
YAML
cat >"$work/sentinel.yml" <<'YAML'
x-member: &member {image: "redis:1", pull_policy: never, restart: always, deploy: {endpoint_mode: dnsrr}}
services:
  one: {<<: *member, command: redis-server --protected-mode no}
  two: {<<: *member, command: redis-server --protected-mode no --replicaof one 6379, depends_on: [one]}
  watch:
    <<: *member
    depends_on: [two]
    command:
      - sh
      - -c
      - |
        printf '%s\n' 'protected-mode no' 'sentinel resolve-hostnames yes' 'sentinel monitor db one 6379 1' \
            'sentinel down-after-milliseconds db 2000' 'sentinel failover-timeout db 5000' >/tmp/conf
        exec redis-server /tmp/conf --sentinel
YAML

cli() { on m1 "shoal exec $1.1 redis-cli ${*:2}"; }
address() { on m1 "shoal exec $1.1 ip -4 -o address show eth0" | grep -o '[0-9.]*/' | tr -d /; }
project() { on m1 "${EDITION:+EDITION=$EDITION} shoal compose -p redis -f cluster.yml $*"; }
reboot() { lab power-off m1 w1 && lab start m1 w1; }

# These keys are in the slots of three different members.
keys="a b c"
accepts_writes() {
    local key
    for key in $keys; do
        [ "$(cli redis_a -c set "$key" "$1") $(cli redis_c -c get "$key")" = "OK $1" ] || { cli redis_a cluster nodes; return 1; }
    done
}
# after NAME COMMAND…
after() { "${@:2}" && within 60 accepts_writes "$1"; }
form() {
    project up -d && cli redis_a --cluster create "$(for it in a b c; do printf '%s:6379 ' "$(address "redis_$it")"; done)" --cluster-yes
}
move() {
    local to=m1
    on m1 'shoal service ps --format "{{.State}} {{.Node}}" redis_b' | grep -qx 'running m1' && to=w1
    on m1 "shoal volume move --to $to redis_b"
}
stop_and_start() { project stop && project start; }

check "Redis Cluster accepts writes" after first form
EDITION=2 check "also after a release" after release project up -d
check "after a reboot of all hosts" after reboot reboot
check "after a move" after move move
check "after stop and start" after start stop_and_start

sentinel() { cli sentinel_watch -p 26379 sentinel "$@"; }
is_master() {
    local other=$2
    [ "$(sentinel get-master-addr-by-name db | head -n1 | sed "s/^one$/$(address sentinel_one)/")" = "$(address "sentinel_$1")" ] &&
        [ "$(cli "sentinel_$1" set key "$1")" = OK ] && [ "$(cli "sentinel_$other" get key)" = "$1" ] &&
        sentinel replicas db | grep -A1 -x master-link-status | grep -qx ok
}
watched() { on m1 'shoal compose -p sentinel -f sentinel.yml up -d' && within 60 is_master one two; }
# The managers restart the master at its address, and Sentinel makes it a replica.
crash_master() { on m1 'shoal service update --detach --restart-delay 15s sentinel_one' && cli sentinel_one shutdown nosave; within 90 is_master two one; }
fail_over() { within 30 eval '[ "$(sentinel failover db)" = OK ]' && within 60 is_master "$@"; }
check "Sentinel watches a master and its replica" watched
check "it fails over" fail_over two one
check "it fails back" fail_over one two
# This comes last. The name of a master that is down does not resolve, and Sentinel 7.0 then lists that server twice.
check "it fails over when the master crashes, and finds it again" crash_master

# Prints each overlay address of a task's link on these hosts.
links() {
    local host
    for host; do on "$host" 'for ns in /run/shoal/netns/task-*; do nsenter --net=$ns ip -4 -o address show 2>/dev/null || true; done'; done |
        grep -o '10\.77\.0\.[0-9]*'
}
# never_twice SECONDS: a task may move between two readings, so an address counts only if m1 has it before and after w1.
never_twice() {
    local end=$((SECONDS + $1)) first second twice
    while ((SECONDS < end)); do
        first=$(links m1 | sort) second=$(links w1 | sort)
        twice=$(uniq -d <<<"$first"; uniq -d <<<"$second"; comm -12 <(echo "$first") <(echo "$second") | comm -12 - <(links m1 | sort))
        [ -z "$twice" ] || { echo "twice: $twice"; return 1; }
    done
    within 60 eval '[ "$(links m1 w1 | wc -l)" -ge 6 ]'
}
crashing() {
    on m1 'shoal network create -d overlay --subnet 10.77.0.0/24 churn &&
        shoal service create --detach --name churn --network churn --replicas 6 --restart-delay 0s --no-resolve-image demo \
            sh -c "sleep \$((3 + RANDOM % 8))"' && never_twice 20
}
partitioned() { lab partition w1 && never_twice 30 && lab heal && never_twice 20; }
cut_power() { lab power-off w1 && lab start w1 && never_twice 20; }
without_manager() { lab stop m1 && lab power-off w1 && lab start w1 && never_twice 25 && lab start m1 && never_twice 20; }
check "no address is in two tasks while tasks end all the time" crashing
check "nor during and after a partition" partitioned
check "nor after a power cut" cut_power
check "nor after restarts without a manager" without_manager
finish
