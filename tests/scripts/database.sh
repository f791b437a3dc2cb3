#!/usr/bin/env bash
# PostgreSQL keeps 10,000 rows through all that can happen to its volume: database.sh [PROGRAM]. It runs in a lab of three
# managers and two workers. After each step it has to run on the expected host, with the same rows.
# The steps include prunes, moves, lost managers and a restore.
set -euo pipefail
repo=$(realpath "$(dirname "$0")/../..")
if [ "$(id -u)" -ne 0 ]; then
    echo "database: run as root" >&2
    exit 1
fi
. "$repo/deploy/build.sh"
. "$repo/tests/scripts/vm/registry.sh"
deps lab test
shoal=$(program_or_build "${1:-}")
have psql || install_packages postgresql-client
build_images

name=database$$
work=$(mktemp -d)
lab() { "$shoal" lab --name "$name" "$@"; }
at() { lab exec "$1" -- "$shoal" "${@:2}"; }
trap 'lab down >/dev/null; rm -r "$work"' EXIT
manager=m1

fail() {
    echo "database: $*" >&2
    at "$manager" service ps --no-trunc db >&2
    exit 1
}

wait_for() {
    local until=$((SECONDS + 120))
    until "$@" >"$work/said" 2>&1; do
        [ "$SECONDS" -lt "$until" ] || fail "in vain: $* $(cat "$work/said")"
        sleep 0.1
    done
}

sql() { lab exec "$manager" -- psql --no-psqlrc --quiet -At -v ON_ERROR_STOP=1 -h 127.0.0.1 -U postgres -c "$1"; }
rows() { sql 'select count(*), md5(string_agg(text, $$$$ order by n)) from rows'; }
tasks() { at "$manager" service ps --format '{{.DesiredState}} {{.State}} {{.Node}} {{.Message}}' db; }
says() { tasks | grep "$1"; }
is_whole_on() { says "^Running running $1" && [ "$(rows)" = "$written" ]; }

# survived WHAT HOST
survived() {
    wait_for is_whole_on "$2"
    echo "ok  $1: on $2, $written"
}

join() {
    local words
    read -ra words < <(at "$manager" join-token worker | sed -n 's/^ *shoal //p')
    at "$1" "${words[@]}" >/dev/null
}

arrives_on() { find "/var/lib/shoal-lab/$name/hosts/$1" -name ballast -size +1M | grep .; }

# interrupt_move COMMAND…: begins a move from w1 to w2, and runs the command while the data is on its way.
interrupt_move() {
    # shellcheck disable=SC2016 # for the inner shell
    lab exec m1 -- sh -c 'echo $$ >"$1"; exec "$0" volume move --to w2 rows' "$shoal" "$work/mover" 2>/dev/null &
    wait_for arrives_on w2
    "$@"
    ! wait $! || fail "the move has ended with 0"
}
kill_mover() { lab exec m1 -- sh -c "kill -9 $(cat "$work/mover")"; }
is_clean() { ! arrives_on w2; }

lab up >/dev/null
skopeo copy --quiet "oci:$images:postgres" "docker-archive:$work/image.tar:postgres:1"
at m1 image load --all-nodes -i "$work/image.tar" >/dev/null
at m1 volume create --node w1 rows >/dev/null
at m1 service create --quiet --name db --no-resolve-image -p 5432:5432 --mount src=rows,dst=/data postgres:1 >/dev/null
wait_for sql 'create table rows as select n, md5(random()::text) as text from generate_series(1, 10000) n'
written=$(rows)
survived "the start" w1

at m1 node update --availability drain --wait w1 >/dev/null 2>&1
at m1 volume prune --all --force --node w1
at m1 node update --availability active w1 >/dev/null
survived "a prune of its drained host" w1

at w1 leave --force >/dev/null 2>&1
wait_for says "is not in the cluster"
join w1
survived "leave and join" w1

# So that a move lasts long enough to be interrupted.
at m1 exec db.1 sh -c 'head -c 300M /dev/urandom >/data/ballast'
interrupt_move kill_mover
survived "a move whose command is killed" w1
wait_for is_clean
interrupt_move lab power-off w2
survived "a move whose target loses its power" w1
lab start w2 >/dev/null
wait_for is_clean
interrupt_move lab kill w1
lab start w1 >/dev/null
survived "a move whose source is killed" w1
wait_for is_clean
at m1 exec db.1 rm /data/ballast

at m1 volume move --to w2 rows >/dev/null 2>&1
survived "a move" w2

lab power-off m1 m2 >/dev/null
manager=m3
wait_for at m3 init --force-new-cluster
survived "a forced new cluster" w2
at m3 service update --quiet --force db >/dev/null
survived "an update in it" w2

at m3 backup -o "$work/backup" >/dev/null 2>&1
lab power-off m3 >/dev/null
for host in w1 w2; do at $host leave --force >/dev/null 2>&1; done
manager=w1
at w1 restore "$work/backup" >/dev/null 2>&1
wait_for says "is not in the cluster"
join w2
survived "a restore" w2
