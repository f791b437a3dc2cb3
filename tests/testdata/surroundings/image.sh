#!/usr/bin/env bash
# Writes the files of the probe's image into an archive: image.sh FILE
set -euo pipefail
umask 022
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
install -D "$(dirname "$0")/probe.sh" "$root/bin/probe"
install "$(command -v busybox)" "$root/bin/busybox"
for applet in $(busybox --list); do [ "$applet" = busybox ] || ln -s busybox "$root/bin/$applet"; done
install -D "$root/bin/busybox" "$root/capable/sh"
setcap cap_net_raw+ep "$root/capable/sh"
mkdir "$root"/{etc,run,srv}
chmod 755 "$root"
printf 'root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n' >"$root/etc/passwd"
printf 'root:x:0:\nwheel:x:10:root\napp:x:1001:\nmail:x:8:\nstaff:x:50:app\n' >"$root/etc/group"
ln -s /usr/share/zoneinfo/UTC "$root/etc/localtime"
echo image >"$root/srv/seed"
chown -R 1000:1001 "$root/srv"
tar -C "$root" --xattrs --xattrs-include=security.capability --numeric-owner -cf "$1" .
