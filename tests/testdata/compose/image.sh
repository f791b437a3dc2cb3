#!/usr/bin/env bash
# Gives a lab host the image of the project: image.sh docker|shoal. With `tar`, it prints the image's files.
set -euo pipefail
umask 022
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
install -D "$(dirname "$0")/probe.sh" "$root/bin/probe"
cd "$root"
install /bin/busybox bin/busybox
bin/busybox --install bin
chmod 755 .
mkdir -p etc m/{named,nocopy,path,unnamed} declared
printf 'root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n' >etc/passwd
printf 'root:x:0:\napp:x:1001:\nmail:x:8:\nstaff:x:50:app\n' >etc/group
for dir in m/*; do echo image >"$dir/seed"; done
chown -R 1000:1001 m/*
chmod 750 m/*
[ "$1" != tar ] || { tar -c .; exit; }
tar -c . | "$1" image import --change 'ENTRYPOINT ["/bin/probe"]' --change 'CMD ["of", "image"]' \
    --change 'ENV PATH=/bin OF_IMAGE=1 UNSET=image' --change 'VOLUME /declared' - 127.0.0.1:1/probe:1
