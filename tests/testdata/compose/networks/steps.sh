#!/usr/bin/env bash
# Starts the project on a lab host, and prints what its containers and a client see: steps.sh docker|shoal ROOT
set -euo pipefail
engine=$1
cd "$(dirname "$0")"
compose() { timeout 200 "$engine" compose "$@" </dev/null; }
# say WHAT KEY COMMAND
say() { echo "$1: $(compose exec -T "$2" sh -c "$3" 2>&1 | xargs)"; }

busybox httpd -p 2525 -h "$2/www"
compose up --detach --wait client >&2
compose up --detach --wait >&2
say "the address of core" core 'ip -4 -o address show eth0 | grep -o "inet [^ ]*"'
say "its name" client 'getent() { nslookup -type=a core | sed -n "s/^Address: \([0-9.]*\)$/\1/p"; }; getent'
say "it listens there" client 'timeout 3 wget -qO- http://10.77.3.10/'
say "the gateway is the host" client 'timeout 3 wget -qO- http://10.77.3.1:2525/'
say "no network" alone 'ip -o link | grep -c ,UP'
say "the host name of a member" app hostname
say "the site sees" app 'timeout 3 wget -qO- http://203.0.113.7/cgi-bin/client'
say "members share loopback" helper 'timeout 3 wget -qO- http://127.0.0.1:8080/'
say "each has its files" helper 'cat /tmp/who'
say "the owner's key leads to them" client 'timeout 3 wget -qO- http://vpn:8080/'
say "they reach the owner's network" app 'timeout 3 wget -qO- http://core/'
echo "the owner's port: $(curl -sS -m3 http://127.0.0.1:8090/)"
echo "the log of a member: $(compose logs --no-log-prefix helper | xargs)"
echo "a file of a member: $(compose cp helper:/tmp/who - | tar -xO)"
echo "the services: $(compose ps --services | sort | xargs)"
