#!/usr/bin/env bash
# Sends random bytes through each stream of a container, to a reader that pauses first. All must arrive, and no process of
# Shoal may grow by more than 100 MiB meanwhile:
#     streams.sh [MEGABYTES [PROGRAM]]      (default: 1000, target/release/shoal)
# The commands run on the manager and the containers on the worker, except for those of Docker's command.
# shellcheck disable=SC2016,SC2317 # other shells expand the quoted text, and `check` calls the functions
set -uo pipefail
repo=$(realpath "$(dirname "$0")/../..")
megabytes=${1:-1000}
shoal=${2:-$repo/target/release/shoal}
limit=900
. "$repo/tests/scripts/lab.sh"
mkdir "$work/data"
head -c "${megabytes}MB" /dev/urandom >"$work/data/bytes"
# A log holds text.
head -c "$((megabytes * 750))kB" "$work/data/bytes" | base64 -w 8000 >"$work/data/text"
declare -A sum=([bytes]=$(cksum <"$work/data/bytes") [text]=$(cksum <"$work/data/text"))

# The anonymous memory of the largest process that runs the program, in MiB.
largest() {
    local process
    for process in /proc/[0-9]*; do
        [ ! "$process/exe" -ef "$shoal" ] || grep -s RssAnon "$process/status"
    done | awk '$2 > most { most = $2 } END { print int(most / 1024) }'
}

# whole FILE SCRIPT: the script, on m1, prints the file. In it, `slowly` is a pipe that pauses for 12 s.
whole() {
    local before most now asking status=0 begun=$SECONDS
    before=$(largest) most=$before
    on m1 "slowly() { sleep 12; cat; }; { $2; } | cksum >sum" &
    asking=$!
    while kill -0 "$asking" 2>/dev/null; do
        now=$(largest)
        most=$((now > most ? now : most))
        sleep 1
    done
    wait "$asking" || status=$?
    echo "status $status, $(cut -d' ' -f2 "$work/sum") bytes in $((SECONDS - begun)) s, largest process $before to $most MiB"
    [ "$status" = 0 ] && [ "$(cat "$work/sum")" = "${sum[$1]}" ] && [ $((most - before)) -le 100 ]
}

data="-v $work/data:/data:ro" unlogged="--log-driver none" there="--node w1"
on m1 "shoal run -d $there --name box $data demo idle; docker run -d --name near $data demo idle" >/dev/null
check "run" whole bytes "shoal run --rm $there $unlogged $data demo cat /data/bytes | slowly"
check "run -i" whole bytes "shoal run --rm -i $there $unlogged demo cat <data/bytes | slowly"
check "attach" whole bytes "shoal run -d -i --name waits $there $unlogged $data demo sh -c 'read go; cat /data/bytes' >/dev/null
    echo go | shoal attach $there waits | slowly"
check "exec" whole bytes "shoal exec $there box cat /data/bytes | slowly"
check "exec -i" whole bytes "shoal exec -i $there box cat <data/bytes | slowly"
check "logs" whole text "shoal run -d --name talks $there --log-opt max-size=1g --log-opt max-file=3 $data demo cat /data/text >/dev/null
    shoal wait $there talks >/dev/null; shoal logs $there talks | slowly; shoal rm $there talks >/dev/null"
check "cp in and out" whole bytes "shoal cp $there data/bytes box:/tmp/bytes; shoal cp $there box:/tmp/bytes - | slowly | tar -xO"
check "volume import and export" whole bytes "tar -C data -c bytes | shoal volume import kept - >/dev/null
    shoal volume export kept | slowly | tar -xO --wildcards '*bytes'; shoal volume rm kept >/dev/null"
check "image save and load" whole bytes "{ tar -C data -cf large.tar bytes; tar -Af large.tar demo.tar; shoal image import large.tar large
    shoal image save large | slowly >large.tar; shoal image rm large; shoal image load -i large.tar; } >/dev/null
    shoal run --rm $unlogged large cat /bytes"
check "docker run" whole bytes "docker run --rm $unlogged $data demo cat /data/bytes | slowly"
check "docker exec -i" whole bytes "docker exec -i near cat <data/bytes | slowly"
check "docker cp" whole bytes "docker cp near:/data/bytes - | slowly | tar -xO"
check "a follower that the log's rotation overtakes says so, and fails" on m1 "
    shoal run -d --name floods $there --log-opt max-size=64k $data demo sh -c 'sleep 2; head -c 60000000 /data/text' >/dev/null
    ! shoal logs -f $there floods 2>said | { sleep 12; cat >/dev/null; } && grep -m1 'lost here' said"

finish
