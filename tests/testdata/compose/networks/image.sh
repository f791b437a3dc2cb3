#!/usr/bin/env bash
# Makes the files of the project's image, with new keys for its VPN: image.sh ROOT. It also writes ROOT.tar.
set -euo pipefail
umask 022
here=$(realpath "$(dirname "$0")")
mkdir -p "$1"/{bin,etc/vpn,run,tmp,var,www/cgi-bin}
cd "$1"
install /bin/busybox bin/
bin/busybox --install bin
ln -s ../run var/run
for program in wg wireguard-go dnsmasq nft; do
    install "$(command -v $program)" bin/
    { ldd "bin/$program" || true; } 2>/dev/null | { grep -o '/[^ ]*' || true; } | xargs -r cp -L --parents -t .
done
install "$here/vpn.sh" bin/vpn
printf 'root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n' >etc/passwd
for end in client server; do (umask 077 && wg genkey >etc/vpn/$end); done
echo page >www/index.html
# shellcheck disable=SC2016 # for the container's shell
printf '#!/bin/sh\nprintf "Content-Type: text/plain\\r\\n\\r\\n%%s\\n" "$REMOTE_ADDR" | sed "s/[][]//g; s/::ffff://"\n' >www/cgi-bin/client
# Each of its packets must take the VPN.
printf '#!/bin/sh\nwhile sleep 0.1; do timeout 1 wget -qO- http://203.0.113.7/; timeout 1 nslookup canary.example.test; done >/dev/null 2>&1\n' >bin/visit
chmod 755 . www/cgi-bin/client bin/visit
tar -cf "$PWD.tar" .
