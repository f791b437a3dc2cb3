#!/usr/bin/env bash
# Treats virtual machines as people do under VirtualBox: copies.sh [PROGRAM]      (default: target/release/shoal)
# All have the same address on the link of their default route, the first one's clock is wrong during `init`, and one is a copy
# of another's disk.
# shellcheck disable=SC2317 # `check` calls the functions
set -uo pipefail
repo=$(cd "$(dirname "$0")/../../.." && pwd)
shoal=${1:-$repo/target/release/shoal}
. "$repo/tests/scripts/vm/lan.sh" "$shoal"
append="$append nat"

# configure HOST: makes the daemon advertise the machine's address on the LAN.
configure() {
    on "$1" sh -c "mkdir -p /etc/shoal; echo 'advertise-addr = \"192.0.2.${number[$1]}\"' >/etc/shoal/daemon.toml; killall shoal; true"
}
says() { { on "$1" shoal "$2" || true; } | grep -F "$3"; }

echo "== two machines with 10.0.2.15, and a clock that is a day ahead"
hosts="m1 w1"
days=1 start m1
start w1
check "each has booted, and its daemon answers" within 240 each shoal info
check "init on m1 prints how others join" init
[ "$failed" -eq 0 ] || finish
check "the clock of m1 is corrected" on m1 date -s "@$(date +%s)"
join="$(head -n1 "$work/joins" | sed 's/10\.0\.2\.15/192.0.2.11/')"
fails() { ! on w1 sh -c "$join" >"$work/said" && grep -F 'advertise 10.0.2.15' "$work/said"; }
check "a join fails, and names the address that m1 advertises" within 60 fails
check "m1 gets another one" configure m1
check "and w1 joins" within 90 on w1 sh -c "$join"

echo "== a copy of the machine with the database"
check "an image is imported on each" each shoal image import /files/demo.tar demo:1
check "a database on w1" ask service create --name db -p 8080:80 --mount source=rows,target=/www/data \
    --constraint node.role==worker demo:1 serve
write() { on w1 shoal exec db.1 sh -c "echo $1 >/www/data/row; sync"; }
has_row() { [ "$(curl -sS --fail --max-time 5 http://192.0.2.11:8080/data/row)" = "$1" ]; }
check "it gets a row" write old
cp --sparse=always "$work/w1.disk" "$work/m2.disk"
check "and a newer one, after its disk was copied" write new
start m2
check "the copy lacks the original's address, and says what to do" within 240 grep -o 'shoal daemon --forget' "$work/m2.log"
check "it gets an address of its own" configure m2
check "doctor names both machines" within 120 says m1 doctor "the machine at 192.0.2.13 is the node, and the copy at 192.0.2.12"
check "the copy says what it is" within 60 says m2 info "is a copy"
check "clients get the newer row" has_row new
check "the copy leaves" on m2 shoal leave --force
check "and joins as another node" on m2 sh -c "$join"
check "the database is restarted" ask service update --force db
check "clients still get the newer row" within 60 has_row new

finish
