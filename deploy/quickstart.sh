#!/usr/bin/env bash
# Starts a cluster of five hosts on this machine and shows that it works: quickstart.sh [--keep] [ARCHIVE]
# Installs what is missing, builds, and runs checks; each prints a line, and the last line counts them. Removes
# everything at the end, unless --keep is given. Only the installation needs root. SHOAL=PROGRAM uses an existing build.
# With the tar archive of a release, or as the copy in that archive, it needs no compiler.
set -uo pipefail
from=$PWD
cd "$(dirname "$0")/.."
. deploy/deps.sh
. deploy/checks.sh

# The work of a build from nothing, and the part of it that more cores do not shorten.
build_cpu_minutes=23
build_least_minutes=4

# On a terminal, cargo draws a progress bar. Elsewhere it prints a line for each crate.
build() {
    local minutes=$((build_cpu_minutes / $(nproc) + 1)) begin=$SECONDS
    ((minutes >= build_least_minutes)) || minutes=$build_least_minutes
    echo "== build: about $minutes minutes the first time, with $(nproc) cores; the checks then take one more"
    build_program && echo "      built $built/shoal after $((SECONDS - begin)) s"
}

keep=no
[ "${1:-}" != --keep ] || { keep=yes; shift; }
[ $# -le 1 ] && [[ ${1:-} != -* ]] || { echo "usage: quickstart.sh [--keep] [ARCHIVE]" >&2; exit 2; }
release=
[ -e Cargo.toml ] || release=$PWD
if [ $# -eq 1 ]; then
    release=$PWD/target/unpacked
    rm -rf "$release" && mkdir -p "$release" || exit 1
    (cd "$from" && tar --strip-components=1 -xf "$1" -C "$release") && [ -x "$release/shoal-supervisor" ] && "$release/shoal" --version ||
        { echo "quickstart: cannot use $1; expected a release's shoal-VERSION-linux-$(uname -m).tar.gz" >&2; exit 2; }
fi
if [ -n "${SHOAL:-}" ]; then
    shoal=$SHOAL
    # The lab's hosts find the program by this name.
    if [ "$(basename "$shoal")" != shoal ] || [ ! -x "$shoal" ]; then
        echo "quickstart: SHOAL is \"$shoal\"; expected the path of a program called shoal" >&2
        exit 2
    fi
elif [ -n "$release" ]; then
    echo "== tools"
    deps lab || exit 1
    shoal=$release/shoal
else
    echo "== compilers and tools"
    . deploy/build.sh
    deps build lab || exit 1
    build || exit 1
    shoal=$built/shoal
fi
lab=quickstart
work=$(mktemp -d)
up=no

finish() {
    if [ "$keep" = yes ] && [ "$up" = yes ]; then
        cat <<TEXT
The lab is kept. To use it:
    $shoal lab --name $lab ls
    $shoal lab --name $lab exec m1 -- shoal service ls
    $shoal lab --name $lab exec m1 -- curl -k https://web.localhost/
To remove it:
    $shoal lab --name $lab down
TEXT
    else
        "$shoal" lab --name "$lab" down >/dev/null 2>&1
    fi
    rm -rf "$work"
}
trap finish EXIT
trap 'exit 130' INT TERM

on() { local host=$1; shift; "$shoal" lab --name "$lab" exec "$host" -- "$@"; }
ask() { on "${manager:-m1}" shoal "$@"; }
hosts="m1 m2 m3 w1 w2"

# Prints the running tasks of a service: id, host, addresses.
running() { ask service ps "$1" --format json | jq -r 'select(.State == "running" and .DesiredState == "Running") | [.ID, .Node, .Endpoints[0].IPv4, .Endpoints[0].IPv6] | @tsv'; }

# inside HOST TASK COMMAND…: runs a program of this machine with the container's network and resolv.conf.
inside() {
    local host=$1 task=$2 data
    shift 2
    data=$("$shoal" lab --name "$lab" ls --format json | jq -r --arg h "$host" 'select(.host == $h) | .data')
    # shellcheck disable=SC2016  # for the inner shell
    on "$host" nsenter --net="/run/shoal/netns/$task" unshare -m sh -c \
        'mount --bind "$0" /etc/resolv.conf && exec "$@"' "$data/containers/$task/resolv.conf" "$@"
}
fetch() { local host=$1 task=$2; shift 2; inside "$host" "$task" curl -sS --fail --max-time 3 "$@"; }
name() { local host=$1 task=$2; shift 2; inside "$host" "$task" dig +short +time=1 +tries=1 @127.0.0.11 "$@"; }

echo "== a lab of 3 managers and 2 workers"
"$shoal" lab --name "$lab" down >/dev/null 2>&1
"$shoal" lab --name "$lab" up --managers 3 --workers 2 || exit 1
up=yes

is_cluster() {
    local ready
    ready=$(ask node ls --format json | jq -r 'select(.Status == "Ready") | .Hostname' | sort | xargs)
    [ "$ready" = "$hosts" ] || { echo "ready: $ready"; return 1; }
}
check "five hosts are one cluster, by init and join" within 10 is_cluster
voters() { [ "$(ask node ls --format json | jq -r 'select(.Raft == "leader" or .Raft == "voter") | .Hostname' | wc -l)" = 3 ]; }
check "three managers vote" within 10 voters

is_ready() { ask node ls --format json | jq -es --arg h "$1" 'any(.Hostname == $h and .Status == "Ready")' >/dev/null; }

echo "== an image, without any network"
demo_image "$work/demo.tar"
import() { local h; for h in $hosts; do on "$h" shoal image import "$work/demo.tar" demo:1 >/dev/null || return 1; done; }
check "an image made of busybox is imported on every host" import

echo "== networks"
# refused REASON COMMAND…
refused() { local said; said=$(ask "${@:2}" 2>&1) && { echo "it was accepted"; return 1; }; grep -m1 "$1" <<<"$said" || ! echo "$said"; }
check "network blue, dual stack" ask network create -d overlay --ipv6 --subnet 192.168.10.0/24 blue
check "an overlap that nobody asked for is refused" refused overlaps network create -d overlay --subnet 192.168.10.0/24 red
check "with --allow-overlap red has the same subnet" ask network create -d overlay --allow-overlap --subnet 192.168.10.0/24 red

echo "== services"
check "web: 3 replicas on blue, converged" ask service create --name web --replicas 3 --network blue demo:1 serve
check "client: one on every host, on blue" ask service create --name client --mode global --network blue demo:1 idle
check "stranger: on red" ask service create --name stranger --network red demo:1 idle

vip4=$(ask service inspect web --format '{{(index .Endpoint.VirtualIPs 0).Addr}}')
vip6=$(ask service inspect web --format '{{(index .Endpoint.VirtualIPs 0).IPv6}}')
declare -A client
while read -r task host _; do client[$host]=$task; done < <(running client)

name_is_vip() {
    local h
    [ -n "$vip4" ] && [ -n "$vip6" ] || { echo "web has no VIP"; return 1; }
    for h in $hosts; do
        [ "$(name "$h" "${client[$h]}" web A)" = "$vip4" ] || { echo "$h: not $vip4"; return 1; }
        [ "$(name "$h" "${client[$h]}" web AAAA)" = "$vip6" ] || { echo "$h: not $vip6"; return 1; }
    done
    echo "$vip4 $vip6"
}
check "the name web is its VIP on every host, v4 and v6" name_is_vip

# Checks from every host that all three replicas answer.
all_answer() {
    local h seen
    for h in $hosts; do
        seen=$(for _ in $(seq 30); do fetch "$h" "${client[$h]}" "$@" || echo nothing; done | sort | uniq | xargs)
        [ "$(wc -w <<<"$seen")" = 3 ] && ! grep -q nothing <<<"$seen" || { echo "from $h: $seen"; return 1; }
    done
    echo "$seen"
}
check "every replica answers by the name, from every host, v4" all_answer -4 http://web/
check "every replica answers by the name, from every host, v6" all_answer -6 http://web/

read -r stranger stranger_host _ < <(running stranger)
isolated() {
    local own other
    own=$(name "$stranger_host" "$stranger" stranger A) && [ -n "$own" ] || { echo "its own name is unknown: $own"; return 1; }
    other=$(name "$stranger_host" "$stranger" web A) && [ -z "$other" ] || { echo "the name web gives: $other"; return 1; }
    other=$(fetch "$stranger_host" "$stranger" "http://$vip4/" 2>&1)
    # These statuses of curl mean that the connection was refused, or that it got no answer.
    [[ $? =~ ^(7|28)$ ]] || { echo "the VIP gives: $other"; return 1; }
}
check "red, with the same subnet, neither knows nor reaches web" isolated

echo "== between the hosts"
# A lab without root is plain.
if grep -q 'plain VXLAN' <<<"$(ask info)"; then
    echo "      this lab cannot encrypt, so it has no tunnel to show"
else
    in_tunnel() { on "$1" nsenter --net=/run/shoal/netns/tunnel "${@:2}"; }
    tunnelled() {
        local h links sent
        for h in $hosts; do
            links=$(in_tunnel "$h" ip -json -stats link) || return 1
            sent=$(jq -er '[.[] | select(.ifname != "lo" and any(.flags[]; . == "UP"))] | select(map(.ifname) == ["wg0"])
                | .[0].stats64.tx.packets | select(. > 0)' <<<"$links") || { echo "$h has: $links"; return 1; }
        done
        echo "$h has sent $sent packets"
    }
    check "those requests took WireGuard, the only way out of each host's namespace for VXLAN" tunnelled
fi

echo "== an address follows its task"
read -r _ from address _ < <(running stranger)
moves() {
    local task to own
    ask service update --constraint-add "node.hostname!=$from" stranger >/dev/null || return 1
    read -r task to _ < <(running stranger)
    own=$(inside "$to" "$task" ip -4 -oneline address show eth0)
    [ "$to" != "$from" ] && grep -qF " $address/" <<<"$own" || { echo "on $to: $own"; return 1; }
    echo "to $to"
}
check "stranger leaves $from, and its new link has $address again" moves
ask ipam ls --all red | sed 's/^/      /'

echo "== a subnet grows"
check "small: a full /29, with 4 replicas and their VIP" ask network create -d overlay --subnet 192.168.20.0/29 small
ask service create --name many --replicas 4 --network small --update-monitor 0s demo:1 serve >/dev/null 2>&1
grows() {
    local before task host address shown
    before=$(running many)
    ask network update --subnet 192.168.20.0/24 small >/dev/null && ask service scale many=8 >/dev/null || return 1
    ! grep -vxFf <(running many) <<<"$before" || return 1
    read -r task host _ <<<"$before"
    shown=$(inside "$host" "$task" ip -4 -oneline address show eth0 | grep -o '192[^ ]*/24') || return 1
    for address in $(running many | cut -f3); do fetch "$host" "$task" "http://$address/" >/dev/null || return 1; done
    echo "$task has $shown"
}
check "it grows to a /24: the same tasks run, and reach 4 new ones" grows
ask service rm many >/dev/null

echo "== a host dies"
# Choose a host that runs a replica and is not the leader.
leader=$(ask node ls --format json | jq -r 'select(.Raft == "leader") | .Hostname')
victim=$(running web | awk -v l="$leader" '$2 != l { print $2 }' | tail -n1)
stale=$(running web | awk -v h="$victim" '$2 == h { print $3 }')
for m in m1 m2 m3; do [ "$m" = "$victim" ] || [ "$m" = "$leader" ] || manager=$m; done
"$shoal" lab --name "$lab" power-off "$victim" >/dev/null
hosts=$(for h in $hosts; do [ "$h" = "$victim" ] || echo "$h"; done | xargs)
replaced() { [ -n "$victim" ] && [ "$(running web | awk -v h="$victim" '$2 != h' | wc -l)" = 3 ]; }
begin=$SECONDS
check "the tasks of $victim are replaced elsewhere" within 20 replaced
echo "      after $((SECONDS - begin)) s; the node timeout is 5 s"
not_stale() {
    local h address known
    [ -n "$stale" ] || { echo "$victim had no address"; return 1; }
    for h in $hosts; do
        known=$(name "$h" "${client[$h]}" tasks.web A) && [ -n "$known" ] || { echo "$h knows no tasks.web: $known"; return 1; }
        for address in $stale; do
            grep -qxF "$address" <<<"$known" && { echo "$h still answers $address"; return 1; }
        done
        for _ in $(seq 12); do
            fetch "$h" "${client[$h]}" http://web/ >/dev/null || { echo "from $h a request failed"; return 1; }
        done
    done
}
check "no host answers with an address of $victim, and every request succeeds" not_stale

echo "== the leader dies"
leader=$(ask node ls --format json | jq -r 'select(.Raft == "leader") | .Hostname')
for m in m1 m2 m3; do [ "$m" = "$victim" ] || [ "$m" = "$leader" ] || manager=$m; done
if [ "$victim" = m1 ] || [ "$victim" = m2 ] || [ "$victim" = m3 ]; then
    # With two of three managers down there would be no quorum, so start the first one again.
    "$shoal" lab --name "$lab" start "$victim" >/dev/null
    check "$victim is back" within 20 is_ready "$victim"
fi
"$shoal" lab --name "$lab" kill "$leader" >/dev/null
# It does not wait for the new task to prove itself: by then, the host would count as down.
check "$leader, the leader, is killed: the next command works" ask service scale --detach web=4
still_served() {
    local h
    for h in $hosts; do
        fetch "$h" "${client[$h]}" http://web/ >/dev/null || { echo "from $h a request failed"; return 1; }
    done
}
check "web answers by its name from every host, also from $leader, which has no daemon" still_served
"$shoal" lab --name "$lab" start "$leader" >/dev/null
check "$leader is back" within 20 is_ready "$leader"

echo "== a path breaks"
read -r _ far far_address _ < <(running web | tail -n1)
near=$(running client | awk -v h="$far" '$2 != h { print $1; exit }')
check "a trace to web arrives" within 20 ask trace "$near" web:80
# A rule of routing stands for a firewall, so that the lab needs no nft. A minimal Debian has no names for protocols; 17 is UDP.
on "$far" ip rule add ipproto 17 dport 4789 blackhole
broken() { ask trace "$near" "$far_address:80" >"$work/trace"; [ $? = 10 ] && grep -qw "$far" <(sed -n '/^PathBroken: /,$p' "$work/trace"); }
check "$far sends nothing to UDP port 4789 any more, and the trace names it" within 20 broken
sed 's/^/      /' "$work/trace"
on "$far" ip rule del ipproto 17 dport 4789 blackhole

echo "== a route"
check "web gets the name web.localhost" ask service update --detach --route web.localhost:80 web
# The lab has no CA, so the certificate is self-signed.
page() { on "$1" curl -sS --fail --max-time 3 --insecure --noproxy '*' https://web.localhost/; }
every_page() { local h; for h in $hosts; do page "$h" || return 1; done; }
check "every host serves its page over HTTPS" within 20 every_page
ask route ls | sed 's/^/      /'

echo "quickstart: $passed passed, $failed failed"
[ "$failed" -eq 0 ]
