#!/usr/bin/env bash
# Turns a lab host into the VPN's server, with a site behind it: outside.sh ROOT
set -euo pipefail
ip address add 172.31.0.250/24 dev eth0
ip address add 203.0.113.7/32 dev lo
busybox httpd -p 203.0.113.7:80 -h "$1/www"
setsid "$1/bin/vpn" server "$1" </dev/null >/dev/null 2>&1 &
setsid dnsmasq --no-daemon --no-resolv --bind-interfaces --listen-address 203.0.113.7 --host-record far.example.test,203.0.113.7 \
    --local /example.test/ </dev/null >/dev/null 2>&1 &
