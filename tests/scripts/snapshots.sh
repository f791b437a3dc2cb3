#!/usr/bin/env bash
# Tries snapshots at length: snapshots.sh PART [N [PROGRAM]]
#
#   whole [50]    N snapshots of PostgreSQL under pgbench, and of a writer with two volumes; each is restored and checked
#   pause [10]    the pauses of N snapshots of PostgreSQL with 0.5 GB under pgbench
#   bytes [10]    a volume of N GB: the daemon's memory, and the size of a second snapshot
#   files [10]    the same for a volume of N * 100,000 files
#   faults        the daemon, restic, the leader and an S3 server each die at each step of a snapshot and of a restore
# shellcheck disable=SC2317 # `check` calls the functions
set -uo pipefail
repo=$(realpath "$(dirname "$0")/../..")
part=${1:-} shoal=${3:-}
case $part in
    whole) count=${2:-50} ;;
    pause | bytes | files) count=${2:-10} ;;
    faults)
        cd "$repo" && . deploy/build.sh && tests/scripts/newer.sh --fetch || exit 1
        build_tests --quiet || exit 1
        in_build test --test it -- --ignored --nocapture lab::snapshots::faults
        exit
        ;;
    *) sed -n '2,8s/^# \?//p' "$0" >&2; exit 2 ;;
esac
. "$repo/tests/scripts/lab.sh"
cd "$work" && chmod 755 . || exit 1
export RESTIC_PASSWORD=a-long-random-password RESTIC_CACHE_DIR=$work/cache PGUSER=postgres PGPASSWORD=secret limit=3000
postgres=$(echo "$docker_files"/usr/lib/postgresql/*/bin)
create='shoal service create -q --update-monitor 0s --no-resolve-image --constraint node.hostname==w1'
on m1 "RESTIC_PASSWORD=$RESTIC_PASSWORD shoal snapshot setup $work/repository" >/dev/null || exit 1

# start_database SCALE: PostgreSQL on w1, which pgbench asks from m1 until the lab ends.
start_database() {
    local pgbench="PGPASSWORD=secret $postgres/pgbench -h 127.0.0.1 -U postgres"
    printf '[storage]\ndriver = "vfs"\ngraphroot = "%s/buildah"\nrunroot = "%s/run"\n' "$work" "$work" >storage.conf
    on m1 "unset DOCKER_CONFIG; export SHOAL_BUILDER=buildah BUILDAH_ISOLATION=chroot CONTAINERS_STORAGE_CONF=$work/storage.conf
           $repo/tests/scripts/tutorial-images.sh; shoal image upload postgres:17
           $create --name db -p 5432:5432 -e POSTGRES_PASSWORD=secret --mount src=rows,dst=/var/lib/postgresql/data postgres:17" &&
        within 60 on m1 "$pgbench -i -q -s $1" &&
        on m1 "$pgbench -c 4 -R 500 -T 10000 >pgbench.log 2>&1 &" &&
        on m1 'shoal exec db.1 busybox du -sm /var/lib/postgresql/data/base' | awk '{ print $1 " MB of tables" }'
}

# snapshot SERVICE: prints the ID and the pause in milliseconds.
snapshot() { on m1 "shoal snapshot create $1" 2>said | awk '{ print substr($3, 1, 8), $(NF - 1) }' || { cat said >&2; return 1; }; }
fetch() { rm -rf restored && restic -q -r "repository/service-$1" restore --target restored "$2" >/dev/null; }
as_postgres() { setpriv --reuid 999 --regid 999 --clear-groups "$@"; }

# Prints the number of transactions in the snapshot.
is_whole_database() {
    local status=0 sums='select sum(abalance) from pgbench_accounts union select sum(tbalance) from pgbench_tellers
        union select sum(bbalance) from pgbench_branches union select sum(delta) from pgbench_history'
    fetch db "$1" && chmod 755 restored && rm restored/rows/postmaster.pid || return
    export PGHOST=$work/restored/rows
    as_postgres "$postgres/pg_ctl" -s -D restored/rows -l restored/rows/log -o "-k $PGHOST -c listen_addresses= -c jit=off -c fsync=off" start || return
    "/usr${postgres##*/usr}/pg_amcheck" --install-missing --heapallindexed --parent-check postgres &&
        [ "$(psql -XAtc "select count(*) from ($sums) sums")" = 1 ] && psql -XAtc 'select count(*) from pgbench_history' || status=1
    as_postgres "$postgres/pg_ctl" -s -D restored/rows -m immediate stop
    return "$status"
}
is_whole_pair() { fetch pair "$1" && [[ $(($(<restored/a/n) - $(<restored/b/n))) == [01] ]] && cat restored/a/n; }

# all_whole SERVICE TEST: the test prints a number, which must grow from each snapshot to the next.
all_whole() {
    local id now last=-1
    for _ in $(seq "$count"); do
        read -r id _ < <(snapshot "$1") || return
        now=$("$2" "$id") || { echo "snapshot $id is not whole: $now"; return 1; }
        [ "$now" -gt "$last" ] || { echo "snapshot $id has no new writes"; return 1; }
        last=$now
    done
    echo "the last has $last writes"
}

pauses() {
    for _ in $(seq "$count"); do snapshot db || return; done >pauses
    cut -d' ' -f2 pauses | sort -n | awk '{ ms[NR] = $1 } END { print "least " ms[1] ", median " ms[int((NR + 1) / 2)] ", most " ms[NR] " ms" }'
}

peak() { awk '/VmHWM/ { print int($2 / 1024) }' "/proc/$(grep -oE '[0-9]+' "/var/lib/shoal-lab/$name/hosts/w1/daemon.pid" | head -n1)/status"; }
stored() { du -sk "repository/service-$1" | cut -f1; }

# large SERVICE SCRIPT: the script fills the present directory. The schedule keeps the mirror between the snapshots.
large() {
    local before first pause begin
    on m1 "$create --name $1 --snapshot-every 24h --mount src=$1,dst=/data demo idle" >/dev/null &&
        (cd "$(on w1 "shoal volume inspect --format '{{.Mountpoint}}' $1")" && eval "$2") || return
    before=$(peak) begin=$SECONDS
    snapshot "$1" >/dev/null && first=$(stored "$1") && begin=$((SECONDS - begin)) && read -r _ pause < <(snapshot "$1") || return
    echo "the first takes $begin s and $first KiB, the second $(($(stored "$1") - first)) KiB with a pause of $pause ms;" \
        "the daemon's peak goes from $before to $(peak) MiB"
    [ $(($(stored "$1") - first)) -lt 100 ] && [ $(($(peak) - before)) -lt 20 ] &&
        on m1 "shoal service rm $1" >/dev/null && within 300 on w1 "shoal volume rm $1" >/dev/null
}

case $part in
    whole)
        have psql || install_packages postgresql-client
        check "PostgreSQL runs under pgbench" start_database 2
        check "$count of its snapshots pass pg_amcheck, with equal balances" all_whole db is_whole_database
        # shellcheck disable=SC2016 # for the container's shell
        echo 'while n=$((n + 1)); do for v in a b; do echo $n >/$v/new; mv /$v/new /$v/n; done; done' >writer
        on m1 "shoal service rm db; $create --name pair --mount src=a,dst=/a --mount src=b,dst=/b demo sh -c \"\$(cat writer)\"" >/dev/null
        check "$count snapshots of two volumes show one instant" all_whole pair is_whole_pair
        ;;
    pause)
        check "PostgreSQL runs under pgbench, on $(findmnt -no FSTYPE -T /var/lib/shoal-lab)" start_database 32
        check "the pauses of $count snapshots" pauses
        ;;
    bytes)
        # The blocks repeat, so that the repository stays small.
        head -c 50M /dev/urandom >block
        check "$count GB" large bytes "for n in \$(seq $((count * 20))); do cat $work/block >\$n; done"
        ;;
    files)
        # The pause includes a look at every file.
        echo 'snapshot-pause-max = "5m"' >"/var/lib/shoal-lab/$name/hosts/w1/daemon.toml"
        { lab stop w1 && lab start w1; } >/dev/null || exit 1
        check "$((count * 100000)) files" large files "for n in \$(seq $((count * 100))); do mkdir \$n; seq -f \$n/%g 1000 | xargs touch; done"
        ;;
esac
finish
