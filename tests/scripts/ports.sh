#!/usr/bin/env bash
# Measures what a range of published ports costs the other containers of its host:
#     ports.sh [PORTS [PROGRAM]]      (default: 10000, target/release/shoal)
# It runs containers without ports on the worker: first alone, and then beside a service with this many UDP ports. For
# each round it prints the CPU time that the daemons of worker and manager take for one `run`.
# shellcheck disable=SC2317 # `check` calls the functions
set -uo pipefail
repo=$(realpath "$(dirname "$0")/../..")
ports=${1:-10000}
shoal=${2:-$repo/target/release/shoal}
runs=40
. "$repo/tests/scripts/lab.sh"

# The CPU time of a host's daemon so far, in clock ticks.
ticks() { on "$1" "awk '{ print \$14 + \$15 }' /proc/\$(pgrep --oldest --full 'shoal daemon')/stat"; }

# Prints the milliseconds of one run, on the worker and on the manager.
cost() {
    local worker manager
    worker=$(ticks w1) manager=$(ticks m1)
    on w1 "for _ in \$(seq $runs); do shoal run --rm demo true; done" || return
    echo "$((($(ticks w1) - worker) * 1000 / $(getconf CLK_TCK) / runs)) $((($(ticks m1) - manager) * 1000 / $(getconf CLK_TCK) / runs))"
}

range=20000-$((20000 + ports - 1))
on m1 'shoal network create -d overlay calls' >/dev/null
read -r alone_worker alone_manager < <(cost)
begun=$SECONDS
check "a service publishes $range/udp" \
    on m1 "shoal service create --quiet --name calls --network calls --constraint node.hostname==w1 -p $range:$range/udp demo idle"
translates() { on "$1" "nft list table inet shoal | grep -cw ${range#*-}"; }
for host in m1 w1; do check "$host translates the last one" within 120 translates $host; done
echo "      after $((SECONDS - begun)) s"
sleep 10
read -r worker manager < <(cost)
echo "      a run takes $alone_worker ms alone and $worker ms beside the ports on the worker; $alone_manager and $manager ms on the manager"

finish
