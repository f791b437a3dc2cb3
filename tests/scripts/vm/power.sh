#!/usr/bin/env bash
# Cuts the power of virtual machines at random moments, and counts how often their cluster does not survive it:
#     power.sh [ROUNDS] [PROGRAM]      (default: 5 rounds; target/release/shoal)
# A round cuts the power of one manager, of two and of all three, and reboots one. Meanwhile clients write, and a service
# is created or updated. What a machine had not yet written to its disk is lost. SEED=N repeats the choices of the run
# that printed N. After Ctrl-C, the table shows the tries so far.
# A try counts as late after 60 s, which includes the boot.
set -uo pipefail
repo=$(cd "$(dirname "$0")/../../.." && pwd)
rounds=${1:-5}
shoal=${2:-$repo/target/release/shoal}
export SEED=${SEED:-$RANDOM}
. "$repo/tests/scripts/vm/lan.sh" "$rounds" "$shoal"
RANDOM=$SEED
machines=($hosts)
# Where the logs of failed tries are kept.
kept=$cache/failed

# How long everything may take to be right again, from the moment when the machines are switched on. A try is
# late if it was right at the first look, but that came later: the boot, the other checks and a repeated deploy come first.
limit=60
replicas=6
# Each page names the version of the service, and the task.
page='trap "exit 0" TERM; echo "$VERSION $(hostname)" >/www/index.html; httpd -f -p 80 -h /www & wait'
declare -A tries failures late slowest
rows=("power cut of one manager" "power cut of two managers" "power cut of all managers" "power cut in a deploy" "reboot in a deploy")
try=0 acknowledged=0

# Forms a new cluster of three managers on empty disks. Each machine has a container to ask from.
cluster() {
    local host join
    manager=m1
    for host in $hosts; do
        [ -z "${process[$host]:-}" ] || power_off "$host"
        new_disk "$host"
        start "$host"
    done
    : >"$work/ledger"
    within 180 each shoal info >/dev/null && init && join=$(tail -n1 "$work/joins") || return
    on m2 sh -c "$join" && on w1 sh -c "$join" && within 60 vote &&
        each shoal image import /files/demo.tar demo:1 &&
        ask network create -d overlay --subnet 10.30.0.0/16 pool &&
        ask network create -d overlay --attachable --subnet 10.20.0.0/16 blue &&
        each sh -c 'shoal run -d --name client-$(hostname) --restart always --network blue demo:1 idle'
}

create() { ask service create --name "$1" --replicas $replicas --network blue -p "$3:80" -e "VERSION=$2" demo:1 sh -c "$page"; }
update() { ask service update --env-add "VERSION=$2" --publish-rm 80 --publish-add "$3:80" "$1"; }

# Each network, service and task that exists: KIND NAME ID ADDRESS.
list() {
    ask network ls --format json >"$work/networks" &&
        on "$manager" sh -c 'shoal service ls -q | xargs -r shoal service inspect' >"$work/services" &&
        ask network inspect blue >"$work/blue" || return
    jq -r 'select(.Driver == "overlay") | "network \(.Name) \(.ID) \(.Subnets)"' "$work/networks"
    jq -r '.[] | "service \(.Spec.Name) \(.ID) \(.Endpoint.VirtualIPs[0].Addr)"' "$work/services"
    jq -r '.[0].Containers | to_entries[] | "task \(.value.Name) \(.key) \(.value.IPv4Address | split("/")[0])"' "$work/blue"
}

# Compares what there is with what clients were told: prints what is lost, and what has two owners.
harm() {
    list >"$work/list" || { echo "cannot list"; return 1; }
    awk '
        function own(thing, by) {
            if (thing in owner && owner[thing] != by) print thing " belongs to " owner[thing] " and to " by
            owner[thing] = by
        }
        FILENAME ~ /ledger$/ {
            key = $2 " " $3
            if ($1 == "created") { id[key] = $4; own($4, key) }
            if ($1 == "removing") removing[key] = 1
            if ($1 == "removed") removed[key] = 1
            next
        }
        { key = $1 " " $2; there[key] = $3; own($3, key); own($4, $3) }
        END {
            for (key in id) {
                if (key in removed) { if (key in there) print key " was removed and is there" }
                else if (key in there) { if (there[key] != id[key]) print key " was " id[key] " and is " there[key] }
                else if (!(key in removing)) print key " was created and is gone"
            }
        }' "$work/ledger" "$work/list" >"$work/harm"
    head -n 3 "$work/harm"
    [ ! -s "$work/harm" ]
}

# right NAME VERSION PORT OLD-PORT: the tasks are as wanted, on each machine, and answer by name and by port.
right() {
    local want found
    ask network inspect blue >"$work/blue" || { cat "$work/blue"; return 1; }
    want=$({ seq -f "$1.%g" $replicas; printf 'client-%s\n' $hosts; } | sort | xargs)
    found=$(jq -r '.[0].Containers[].Name' "$work/blue" | sort | xargs)
    [ "$found" = "$want" ] || { echo "the containers are $found"; return 1; }
    jq -e '.[0].Hosts | length == 3 and all(.KernelAgrees)' "$work/blue" >/dev/null ||
        { jq -c '.[0].Hosts' "$work/blue"; return 1; }
    all right_on "$@"
}

right_on() {
    local host=$1 name=$2 version=$3 want found
    want=$(jq -r --arg host "$host" '.[0].Containers | to_entries[] | select(.value.Node == $host).key' "$work/blue" | sort | xargs)
    found=$(on "$host" sh -c 'cd /sys/fs/cgroup/shoal && grep -l . task-*/cgroup.procs' | cut -d/ -f1 | sort | xargs)
    [ "$found" = "$want" ] || { echo "it runs $found instead of $want"; return 1; }
    want=$(jq -r --arg name "$name." '.[0].Containers[] | select(.Name | startswith($name)).IPv4Address | split("/")[0]' "$work/blue" | sort | xargs)
    found=$(on "$host" shoal exec "client-$host" nslookup "tasks.$name" | sed -n 's/^Address: \([0-9.]*\)$/\1/p' | sort | xargs)
    [ "$found" = "$want" ] || { echo "tasks.$name is $found instead of $want"; return 1; }
    found=$(on "$host" shoal exec "client-$host" sh -c "for i in \$(seq $replicas); do wget -qO- http://$name/ || echo none; done" | xargs)
    [ "$(grep -o "$version $name-" <<<"$found" | wc -l)" = $replicas ] || { echo "$name answers $found"; return 1; }
    found=$(curl -sS --max-time 5 "http://192.0.2.${number[$host]}:$4/" 2>&1)
    [[ $found = "$version "* ]] || { echo "port $4 answers $found"; return 1; }
    ! curl -s --max-time 5 "http://192.0.2.${number[$host]}:$5/" || { echo "port $5 still answers"; return 1; }
}

# Only the container to ask from has a process, a network namespace or a cgroup. The files of containers that ended by
# themselves stay for 5 minutes, so that their logs can be read.
traces='ls -d /run/shoal/netns/task-* /sys/fs/cgroup/shoal/task-*; '
traces+='for files in /var/lib/shoal/containers/*; do [ -e $files/exit.json ] || echo $files; done'
nothing_left() { all nothing_left_on; }
nothing_left_on() {
    local own found
    own=$(on "$1" shoal ps -q) || { echo "$own"; return 1; }
    found=$(on "$1" sh -c "$traces" | grep -v "/$own\$" | xargs)
    [ -z "$found" ] || { echo "it still has $found"; return 1; }
}

# Removes what the clients have left.
clean() {
    local kind names
    for kind in network service; do
        names=$(awk -v kind=$kind '$1 == kind && $2 != "blue" && $2 != "pool" { print $2 }' "$work/list")
        [ -z "$names" ] || ask $kind rm $names >/dev/null || return
        sed "s/^/removed $kind /" <<<"$names" >>"$work/ledger"
    done
}

# count ROW WRONG SECONDS: adds a try to the table. WRONG is empty if all was well.
count() {
    tries[$1]=$((${tries[$1]:-0} + 1))
    [ "$3" -le "${slowest[$1]:-0}" ] || slowest[$1]=$3
    [ "$3" -le $limit ] || late[$1]=$((${late[$1]:-0} + 1))
    [ -n "$2" ] || return 0
    failures[$1]=$((${failures[$1]:-0} + 1))
    echo "FAIL  $1: $2"
}

# attempt ROW HOW HOST…: HOW is `power_off` or `shut_down`. Writes and a deploy are under way in the same try.
attempt() {
    local row=$1 how=$2 host said deploy change=create lost='' wrong='' since voted
    shift 2
    try=$((try + 1)) manager=${machines[RANDOM % 3]}
    local name=deploy-$try port=$((8000 + try)) old=$((9000 + try)) moment=$((RANDOM % 6000))
    if [ $((RANDOM % 2)) = 0 ]; then
        change=update
        said=$(create "$name" old "$old") || { count "$row" "before the fault: $said" 0; return 1; }
    fi

    local -A client=()
    each rm -f /tmp/stop
    for host in $hosts; do
        { echo "client=$host-$try"; cat "$repo/tests/scripts/vm/client.sh"; } >"$work/client.$host"
        shell "$host" 180 <"$work/client.$host" >"$work/told.$host" &
        client[$host]=$!
    done
    # A file for each try: the command of an earlier one may still write.
    $change "$name" "$try" "$port" >"$work/deploy.$try" &
    deploy=$!
    sleep "$((moment / 1000)).$(printf %03d $((moment % 1000)))"
    for host in "$@"; do $how "$host"; done
    for host in "$@"; do
        start "$host"
        unset "client[$host]"
    done
    since=$SECONDS

    # For a few seconds, the others take a host without power for ready.
    said=$(within $limit each shoal info) || lost="a host is not back: $said"
    said=$(within $limit vote) || lost=${lost:-"no three managers vote: $said"}
    voted=$((SECONDS - since))
    said=$(each shoal service create -d --replicas 0 --network pool demo:1) || lost=${lost:-"no write: $said"}
    each touch /tmp/stop
    # Without a process, it would wait for the machines.
    [ ${#client[@]} = 0 ] || wait "${client[@]}" 2>/dev/null
    cat "$work"/told.* >>"$work/ledger"
    said=$(grep -ho '^svc-[0-9]*$' "$work/deploy.$try") && echo "created service $name $said" >>"$work/ledger"
    said=$(harm) || lost=${lost:-$said}
    acknowledged=$((acknowledged + $(cat "$work"/told.* | grep -cE '^(created|removed)')))

    # Whoever got no answer asks again.
    if [[ " $* " = *" $manager "* ]] || ! wait $deploy; then
        [ $change = create ] && ask service inspect "$name" >/dev/null || $change "$name" "$try" "$port" >/dev/null
    fi
    said=$(within $((limit + since - SECONDS)) right "$name" "$try" "$port" "$old") || wrong=$said
    local took=$((SECONDS - since))
    [ -n "$wrong" ] || { list >"$work/list" && clean; } || wrong="cannot remove what was created"
    [ -n "$wrong" ] || said=$(within 30 nothing_left) || wrong=$said

    echo "$try: $how $* after $moment ms of $change: three vote after $voted s, the service is right after $took s"
    if [ $how = power_off ]; then
        count "$row" "$lost" $voted
        count "power cut in a deploy" "$wrong" $took
    else
        count "$row" "${lost:-$wrong}" $took
    fi
    [ -z "$lost$wrong" ]
}

finish() {
    local row failed=0
    printf '\n%-28s %6s %9s %5s %12s\n' "fault" tries failures late "slowest, s"
    for row in "${rows[@]}"; do
        printf '%-28s %6d %9d %5d %12d\n' "$row" "${tries[$row]:-0}" "${failures[$row]:-0}" "${late[$row]:-0}" \
            "${slowest[$row]:-0}"
        failed=$((failed + ${failures[$row]:-0}))
    done
    echo "power: $acknowledged writes were acknowledged, seed $SEED, after $SECONDS s"
    exit $((failed > 0))
}
# The signal may come while the output is redirected.
exec {table}>&1
trap 'finish >&$table' INT TERM

# After a failure, keeps the logs and begins with a new cluster.
attempt_or_begin_again() {
    attempt "$@" && return
    mkdir -p "$kept/$try"
    cp "$work"/{*.log,*.kernel,ledger,list,blue,deploy.*} "$kept/$try/" 2>/dev/null
    echo "      logs: $kept/$try"
    cluster >"$work/said" || { echo "power: cannot form a cluster: $(cat "$work/said")" >&2; finish; }
}

echo "power: seed $SEED"
cluster >"$work/said" || { echo "power: cannot form a cluster: $(cat "$work/said")" >&2; exit 1; }
for ((round = 0; round < rounds; round++)); do
    first=$((RANDOM % 3))
    one=${machines[first]} two="${machines[(first + 1) % 3]} ${machines[(first + 2) % 3]}"
    attempt_or_begin_again "${rows[0]}" power_off "$one"
    attempt_or_begin_again "${rows[1]}" power_off $two
    attempt_or_begin_again "${rows[2]}" power_off $hosts
    attempt_or_begin_again "${rows[4]}" shut_down "${machines[RANDOM % 3]}"
done
finish
