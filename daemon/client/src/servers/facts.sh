#!/bin/sh
# Prints what a client must know about this server before it installs Shoal here. It runs as root, and changes nothing.
echo "fact hostname $(uname -n)"
echo "fact reached $(echo "${SSH_CONNECTION:-}" | cut -d' ' -f3)"
[ ! -d /run/systemd/system ] || echo "fact architecture $(dpkg --print-architecture 2>/dev/null)"
! command -v shoal >/dev/null || echo "fact shoal yes"
! systemctl --quiet is-active shoal 2>/dev/null || echo "fact daemon yes"
ip -o address show scope global 2>/dev/null | grep -vwE 'temporary|deprecated' | while read -r _ link _ address _; do
    kind='link'
    [ ! -d "/sys/class/net/$link/bridge" ] || kind=bridge
    echo "fact address $kind $link $address"
done
