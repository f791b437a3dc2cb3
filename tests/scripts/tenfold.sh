#!/usr/bin/env bash
# Times commands at a usual size and at ten times that, on one host: tenfold.sh [PROGRAM [CASE…]]
#
# Each line has both times, and both CPU times of the command and the daemon. The last figure is their ratio, which should be at most 10.
# The cases grow the services, routes, networks, ports, volumes, secrets or files of a project.
# shellcheck disable=SC2016,SC2317 # the shell of the host expands these lines, and the cases are called by their names
set -uo pipefail
repo=$(realpath "$(dirname "$0")/../..")
shoal=${1:-}
shift
. "$repo/tests/scripts/lab.sh"
cd "$work" || exit 1
on m1 'shoal node update --availability drain w1' >/dev/null
daemon=$(pgrep -f "daemon .*/$name/hosts/m1/data" | head -n1)
idle='image: demo, pull_policy: never, command: sleep 9999, stop_signal: SIGKILL'

# step WHAT LINE
step() {
    local before took TIMEFORMAT='%R %U %S'
    before=$(awk '{ print $14 + $15 }' "/proc/$daemon/stat")
    took=$({ time on m1 "$2" >said 2>&1; } 2>&1) || { tail -n5 said; failed=$((failed + 1)); }
    awk -v what="$1" -v took="$took" -v before="$before" \
        '{ split(took, t, " "); printf "%s\t%s\t%s\n", what, t[1], t[2] + t[3] + ($14 + $15 - before) / 100 }' "/proc/$daemon/stat" >>"$figures"
}

# each COUNT TEXT: prints the text so many times, with a number for each @.
each() { seq "$1" | while read -r n; do echo "${2//@/$n}"; done; }

# Deploys compose.yaml twice, runs these commands, and removes it.
project() {
    step 'up' 'shoal up -p x'
    step 'up, unchanged' 'shoal up -p x'
    step 'up --dry-run' 'shoal up -p x --dry-run'
    for line in "$@" 'shoal doctor || true' 'shoal down -p x -v'; do step "${line% ||*}" "$line"; done
}

services() {
    { echo services:; each "$1" "  s@: {$idle}"; } >compose.yaml
    echo 'networks: {default: {ipam: {config: [{subnet: 10.9.0.0/20}]}}}' >>compose.yaml
    project 'shoal service ls' 'shoal stack ps x' 'shoal stack data x' 'shoal compose -p x ps' 'shoal compose -p x logs' 'docker service ls' 'docker ps'
}

routes() {
    {
        echo services:
        for n in $(seq $(($1 / 25))); do
            echo "  s$n: {$idle, deploy: {replicas: 0}, x-shoal-routes: [$(each 25 "r$n-@.test:80" | paste -sd,)]}"
        done
    } >compose.yaml
    project 'shoal route ls'
}

networks() {
    { echo services:; each "$1" "  s@: {$idle, networks: [n@]}"; echo networks:; each "$1" '  n@: {}'; } >compose.yaml
    project 'shoal network ls' 'shoal ipam pools' 'docker network ls'
}

attachments() {
    { echo "services: {s: {$idle, networks: [$(each "$1" n@ | paste -sd,)]}}"; echo networks:; each "$1" '  n@: {}'; } >compose.yaml
    project
}

ports() {
    echo "services: {s: {$idle, ports: [$(seq 20001 $((20000 + $1)) | sed 's/.*/"&:&"/' | paste -sd,)]}}" >compose.yaml
    project 'docker service inspect x_s'
}

volumes() {
    { echo "services: {s: {$idle, volumes: [$(each "$1" '"v@:/v@"' | paste -sd,)]}}"; echo volumes:; each "$1" '  v@: {}'; } >compose.yaml
    project 'shoal volume ls' 'shoal stack data x' 'shoal system df' 'docker volume ls'
}

secrets() {
    echo word >word
    { echo "services: {s: {$idle, secrets: [$(each "$1" k@ | paste -sd,)]}}"; echo secrets:; each "$1" '  k@: {file: ./word}'; } >compose.yaml
    project 'shoal secret ls' 'docker secret ls'
}

# files COUNT [MODE]
files() {
    rm -rf code
    seq "$1" | awk '{ print "code/d" int($1 / 100) }' | uniq | xargs mkdir -p
    seq "$1" | awk '{ file = "code/d" int($1 / 100) "/" $1; print $1 >file; close(file) }'
    echo "services: {s: {$idle, volumes: ['./code:/code${2:-}']}}" >compose.yaml
    project
}

read_only() { files "$1" :ro; }

declare -A usual=([services]=30 [routes]=400 [networks]=20 [attachments]=20 [ports]=50 [volumes]=20 [secrets]=20 [files]=5000 [read_only]=5000)
[ $# -gt 0 ] || set -- services routes networks attachments ports volumes secrets files read_only
for case in "$@"; do
    for times in 1 10; do
        figures=$work/$case.$times
        # The kernel removes namespaces in the background.
        within 60 on m1 '! ls /run/shoal/netns | grep -q net-' >/dev/null
        "$case" $((usual[$case] * times))
    done
    printf '%-34s %15s %15s\n' "$case: ${usual[$case]} and $((usual[$case] * 10))" seconds 'CPU seconds'
    paste "$case.1" "$case.10" |
        awk -F '\t' '{ printf "  %-32s %7.2f %7.2f %7.2f %7.2f %6.1f\n", $1, $2, $5, $3, $6, $6 / ($3 + 0.005) }'
done
exit "$((failed > 0))"
