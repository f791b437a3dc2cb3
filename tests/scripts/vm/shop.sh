# Three bare servers for the tutorial, with Debian, systemd and sshd: `. tests/scripts/vm/shop.sh ARGUMENT…`, as lan.sh. The caller
# also sets `page`, the path of the tutorial, and may set `lan`. This machine is the user's laptop. The CA is pebble, and the public
# images are stand-ins of Debian's Python and PostgreSQL. The project gets the files in RELEASE, or else a package of `shoal`.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with its callers
systemd=bare debian_extra=openssh-server,sudo,restic patience=4
[ -n "${INSIDE_LAN:-}" ] || (. "$repo/deploy/deps.sh" && deps lab test) || exit 1
[ -z "${RELEASE:-}" ] || RELEASE=$(realpath -e "$RELEASE") || exit 2
# shellcheck source=tests/scripts/vm/lan.sh
. "$repo/tests/scripts/${lan:-vm/lan.sh}" "$@"

mkdir "$work"/{bin,shop} && cd "$work" || exit 1
export PATH=$work/bin:$PATH SHOAL_CONFIG=$work/config CURL_HOME=$work SHOAL_BUILDER=buildah BUILDAH_ISOLATION=chroot
export CONTAINERS_STORAGE_CONF=$work/storage.conf
unset SHOAL_HOST SHOAL_CONTEXT
printf '#!/bin/sh\nexec /usr/bin/ssh -F %s/ssh_config "$@"\n' "$work" >bin/ssh && chmod +x bin/ssh
printf '[storage]\ndriver = "vfs"\ngraphroot = "%s"\nrunroot = "%s"\n' "$work/buildah" "$work/buildah-run" >storage.conf
printf 'cacert = "%s"\nnoproxy = *\nresolve = shop.example.com:443:192.0.2.11,192.0.2.12,192.0.2.13\nconnect-timeout = 30\n' \
    "$work/issuer.pem" >.curlrc
ssh-keygen -q -t ed25519 -N '' -f key
cat >ssh_config <<END
IdentityFile $work/key
UserKnownHostsFile $work/known_hosts
StrictHostKeyChecking accept-new
LogLevel error
BatchMode yes
ConnectTimeout 30
Host a
  HostName 192.0.2.11
  User root
Host b
  HostName 192.0.2.12
  User ops
Host c
  HostName 192.0.2.13
  User ops
END
# The files of the tutorial go into the project, and its blocks of commands into block-1, block-2 and so on.
awk '/^```sh$/ { to = "block-" ++n; next } /^```.*title=/ { split($0, head, "\""); to = "shop/" head[2]; next }
     /^```$/ { to = ""; next } to { print >to }' "$page"
sed -i "s|\$| --acme-directory https://192.0.2.1:14000/dir --acme-ca $work/pebble.pem|" block-1
if [ -z "${RELEASE:-}" ]; then cp -r package shop/release; else cp -r "$RELEASE" shop/release; fi
# A release has a program for clients.
tar --strip-components=1 -xf shop/release/shoal-client-*-"$(uname -m)".tar.gz -C bin 2>/dev/null || ln -s "$shoal" bin/shoal
# block NUMBER TEXT: runs a block, whose output must have the text.
block() { (cd shop && sh -e "../block-$1") >"said-$1" 2>&1; local status=$?; cat "said-$1"; grep -m1 -- "$2" "said-$1" && return "$status"; }

echo "== three bare servers"
for host in $hosts; do start "$host"; done
"$repo/tests/scripts/tutorial-images.sh" && "$repo/tests/scripts/pebble.sh" . 192.0.2.1 7776000 shop.example.com=192.0.2.13 || exit 1
# An emulated manager that starts a container needs more than 100 ms to answer.
check "each has booted, and has a user with sudo" within 240 each sh -ec "
    id ops 2>/dev/null || useradd --create-home --password '*' ops
    echo 'ops ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ops
    for home in /root /home/ops; do mkdir -p \$home/.ssh; echo '$(cat key.pub)' >\$home/.ssh/authorized_keys; done
    grep -q shop /etc/hosts || echo '192.0.2.13 shop.example.com' \$(uname -n) >>/etc/hosts
    mkdir -p /etc/systemd/system/shoal.service.d
    printf '[Service]\nExecStart=\nExecStart=/usr/bin/shoal daemon --raft-heartbeat 500ms\n' >/etc/systemd/system/shoal.service.d/slow.conf
    ssh-keygen -A && systemctl start ssh"
[ "$failed" -eq 0 ] || finish
