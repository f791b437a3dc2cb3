#!/usr/bin/env bash
# Reboots a server under systemd, whose only manager is locked afterwards: reboot.sh [PROGRAM]   (default: target/release/shoal)
# A task with a volume ends at once, and another container delays the shutdown, so the manager replaces the task before the
# machine is off. The successor must get clients after the boot, without a manager.
# shellcheck disable=SC2317 # `check` calls the functions
set -uo pipefail
repo=$(cd "$(dirname "$0")/../../.." && pwd)
shoal=${1:-$repo/target/release/shoal}
# An emulated Debian takes minutes to boot.
hosts=m1 systemd=yes patience=4
. "$repo/tests/scripts/vm/lan.sh" "$shoal"

# The page is in the volume. It says `closed` once a task has had its stop signal.
database='trap "echo closed >/www/index.html; exit 0" TERM; [ -e /www/index.html ] || echo open >/www/index.html
    httpd -f -p 80 -h /www & wait'
says() { curl -sS --fail --max-time 5 "http://192.0.2.${number[m1]}:8080/" | grep -x "$1"; }
is_locked() { { ask service ls || true; } | grep -F 'shoal unlock'; }

echo "== a server with --autolock"
start m1
check "it has booted, and its daemon answers" within 240 ask info
check "it starts a cluster" ask init --autolock
[ "$failed" -eq 0 ] || finish
check "an image is imported" ask image import /files/demo.tar demo:1
check "a task with a volume, a health check and a published port" ask service create --name db -p 8080:80 \
    --mount type=volume,source=rows,target=/www --health-cmd 'wget -qO- http://127.0.0.1/' --health-interval 5s \
    demo:1 sh -c "$database"
check "a container that ignores its stop signal" ask run -d --name slow --stop-timeout 20 demo:1 sleep 9999
check "a client is answered" within 30 says open
[ "$failed" -eq 0 ] || finish

echo "== systemctl reboot"
shut_down m1 reboot
start m1
check "it has booted again, and its manager is locked" within 240 is_locked
check "a client is answered, from the data that the last task has closed" within 30 says closed
check "the manager is still locked" is_locked
finish
