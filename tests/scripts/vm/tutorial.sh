#!/usr/bin/env bash
# Runs the commands of docs/tutorial.md on three bare virtual machines with Debian, systemd and sshd, and then upgrades them:
#     tutorial.sh [PROGRAM]      (default: target/release/shoal)
# This machine is the user's laptop. The CA is pebble, and the public images are stand-ins of Debian's Python and PostgreSQL.
# shellcheck disable=SC2317 # `check` calls the functions
set -uo pipefail
repo=$(cd "$(dirname "$0")/../../.." && pwd)
shoal=${1:-$repo/target/release/shoal}
systemd=bare debian_extra=openssh-server,sudo patience=4
[ -n "${INSIDE_LAN:-}" ] || (. "$repo/deploy/deps.sh" && deps lab test) || exit 1
. "$repo/tests/scripts/vm/lan.sh" "$shoal"

mkdir "$work"/{bin,shop} && cd "$work" || exit 1
export PATH=$work/bin:$PATH SHOAL_CONFIG=$work/config CURL_HOME=$work SHOAL_BUILDER=buildah BUILDAH_ISOLATION=chroot
export CONTAINERS_STORAGE_CONF=$work/storage.conf
unset SHOAL_HOST SHOAL_CONTEXT
ln -s "$shoal" bin/shoal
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
     /^```$/ { to = ""; next } to { print >to }' "$repo/docs/tutorial.md"
sed -i "s|\$| --acme-directory https://192.0.2.1:14000/dir --acme-ca $work/pebble.pem|" block-1
cp -r package shop/release
# block NUMBER TEXT: runs a block, whose output must have the text.
block() { (cd shop && sh -e "../block-$1") >"said-$1" 2>&1; local status=$?; cat "said-$1"; grep -m1 -- "$2" "said-$1" && return "$status"; }

echo "== three bare servers"
for host in $hosts; do start "$host"; done
"$repo/tests/scripts/tutorial-images.sh" && "$repo/tests/scripts/pebble.sh" . 192.0.2.1 7776000 shop.example.com=192.0.2.13 || exit 1
# An emulated manager that starts a container needs more than 100 ms to answer.
check "each has booted, and has a user with sudo" within 240 each sh -ec "
    id ops || useradd --create-home --password '*' ops
    echo 'ops ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ops
    for home in /root /home/ops; do mkdir -p \$home/.ssh; echo '$(cat key.pub)' >\$home/.ssh/authorized_keys; done
    grep -q shop /etc/hosts || echo '192.0.2.13 shop.example.com' \$(uname -n) >>/etc/hosts
    printf '[Service]\nExecStart=\nExecStart=/usr/bin/shoal daemon --raft-heartbeat 500ms\n' >/etc/systemd/system/shoal.service.d/slow.conf
    systemctl is-active ssh"
[ "$failed" -eq 0 ] || finish
refused() { ! shoal cluster create prod ssh://a ssh://b --package "$repo/README.md" >said 2>&1 && ! on m1 ls /usr/bin/shoal /run/*.deb && grep -m1 'no Debian package' said; }
check "a file that is no package changes nothing" refused

echo "== the tutorial"
check "cluster create" block 1 'is the current context'
[ "$failed" -eq 0 ] || finish
sed 's/^/      /' said-1
check "the stand-in for PostgreSQL's image is uploaded" shoal image upload postgres:17
check "up, and a page with a valid certificate" block 2 'Visit 1$'
[ "$failed" -eq 0 ] || finish
check "the route is listed and traced" block 3 'Each proxy has answered'
check "a release with a migration" block 4 'Visit .*, from 192.0.2.1$'
check "it has sent one layer" grep 'sent shop_web: 1 of' said-4
check "a rollback" block 5 'Visit [0-9]*$'

echo "== an upgrade"
VERSION=9.0.0 COMPRESSION=none PACKAGE_DIR=$work/next "$repo/deploy/package.sh" "$shoal" >/dev/null
tasks() { shoal stack ps shop -q -f desired-state=running; }
before=$(tasks)
until [ -e stop ]; do curl -sSf -m 30 https://shop.example.com 2>&1 || echo failed; sleep 1; done >asked &
client=$!
check "cluster upgrade" shoal cluster upgrade --package next --yes
touch stop && wait $client
check "all hosts have the new package" each sh -c 'dpkg-query --show shoal | grep 9.0.0 && ! ls /run/*.deb'
check "no task was replaced" [ "$(tasks)" = "$before" ]
answered() { ! grep -v ^Visit asked && grep -c ^Visit asked; }
check "no request has failed" answered

echo "== a lost server"
database=$(shoal service ps shop_db --format '{{.Node}}' | head -n1)
lost=$([ "$database" = m1 ] && echo m2 || echo m1)
power_off "$lost"
replaced() { block 6 Down && grep 2/2 said-6; }
check "$lost is off, and the shop answers" within 90 replaced
finish
