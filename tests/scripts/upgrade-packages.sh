#!/usr/bin/env bash
# Upgrades three hosts with systemd from an earlier release, under load: upgrade-packages.sh COMMIT [PROGRAM]      (default: target/release/shoal)
# That release's package and client make a cluster with its tutorial's shop, a snapshot and a confined user. Then this version's
# `cluster upgrade` installs the files in RELEASE=DIRECTORY, or else a package of PROGRAM. curl and psql are the judges.
# From a release before the last, that must be refused, and `install.sh --skip-releases` upgrades all hosts together. Before 0.5,
# the installer and apt must refuse too, until the daemons are stopped.
# shellcheck disable=SC2317 # `check` calls the functions
set -uo pipefail
repo=$(cd "$(dirname "$0")/../.." && pwd)
[ $# -eq 1 ] || [ $# -eq 2 ] || { echo "usage: upgrade-packages.sh COMMIT [PROGRAM]" >&2; exit 2; }
shoal=${2:-$repo/target/release/shoal}
old=$("$repo/tests/scripts/release.sh" --build "$1") || exit
sources=${old%/*}/${old##*-}
page=$sources/docs/tutorial.md
(. "$repo/deploy/deps.sh" && { have rclone || unpack rclone; }) || exit
# The earlier program is not optimised, and so too slow for emulated machines.
lan="systemd-lan.sh"
# shellcheck source=tests/scripts/vm/shop.sh
. "$repo/tests/scripts/vm/shop.sh" "$1" "$shoal"

mkdir old && ln -s "$old" old/shoal
as_before() { PATH=$work/old:$PATH "$@"; }
as_ana() { (cd shop && SHOAL_CONFIG=$work/ana "$old" "$@"); }
visit() { curl -sSf -m 60 https://shop.example.com; }
rows() { shoal exec shop_db.1 psql -Atc 'select id from visits' | sort; }
tasks() { shoal stack ps shop -q -f desired-state=running | sort; }
certificate() { openssl s_client -connect 192.0.2.11:443 -servername shop.example.com </dev/null 2>/dev/null | openssl x509 -noout -serial; }

echo "== a cluster of $1"
cp "$(COMPRESSION=none PACKAGE_DIR=$work/old "$sources/deploy/package.sh" "$old")" shop/shoal.deb || exit 1
mv shop/release new && cp -r old shop/release
check "cluster create" as_before block 1 'is the current context'
[ "$failed" -eq 0 ] || finish
rm -r shop/release shop/shoal.deb
check "the stand-in for PostgreSQL's image is uploaded" "$old" image upload postgres:17
check "up, and a page with a valid certificate" as_before block 2 'Visit [0-9]*$'
[ "$failed" -eq 0 ] || finish
mkdir storage
rclone serve restic --config '' --addr 192.0.2.1:8000 storage 2>rclone.log &
echo RESTIC_PASSWORD=a-long-random-password >backup.env
check "snapshots have a repository" within 30 "$old" snapshot setup rest:http://192.0.2.1:8000/shop --env-file backup.env
rows >rows-of-snapshot
check "a snapshot of the database" "$old" snapshot create shop_db
snapshot=$("$old" snapshot ls --format '{{.ID}}' shop_db)
check "a network of another team" "$old" network create -d overlay bank_net
invitation=$("$old" user create ana --grant 'deploy:shop*' | grep -o 'SHOAL-INVITATION-[^ ]*' | head -n1)
check "a user who may deploy only the shop" as_ana context create prod tls://192.0.2.1{1,2,3} --invitation "$invitation"
export SHOAL_CONTEXT=prod
[ "$failed" -eq 0 ] || finish

echo "== the upgrade"
before=$(tasks) serial=$(certificate) clients=()
for n in 11 12 13; do
    until [ -e stop ]; do
        curl -sSf -m 60 --connect-to "::192.0.2.$n:" https://shop.example.com 2>&1
        sleep 0.5
    done >"asked-$n" &
    clients+=($!)
done
level_of() { "$1" version --format '{{.Client.FeatureLevel}}'; }
refuses_to_skip() { ! "$@" >refusal 2>&1 </dev/null && grep -om1 'would skip a release' refusal; }
all_together() {
    local host installers=() installer status=0
    for host in $hosts; do
        on "$host" sh /files/new/install.sh --skip-releases </dev/null &
        installers+=($!)
    done
    for installer in "${installers[@]}"; do wait "$installer" || status=1; done
    return "$status"
}
has_level() { shoal info | grep -x "Feature level: $(level_of shoal)"; }
if [ "$(level_of shoal)" -le $(($(level_of "$old") + 1)) ]; then
    check "cluster upgrade" shoal cluster upgrade --package new --yes
else
    cp -r new files/new || exit 1
    check "cluster upgrade refuses to skip a release" refuses_to_skip shoal cluster upgrade --package new --yes
    check "so does its check" refuses_to_skip shoal cluster upgrade --check
    check "and the installer" refuses_to_skip on m1 sh /files/new/install.sh
    if [ "$(level_of "$old")" -lt 9 ]; then
        check "also with --skip-releases" refuses_to_skip on w1 sh /files/new/install.sh --skip-releases
        check "and apt" refuses_to_skip on w1 sh -c 'apt-get install -y /files/new/*.deb'
        check "the daemons stop" each systemctl stop shoal
    fi
    check "the installer upgrades all hosts together" all_together
    check "the feature level rises" within 120 has_level
    # The changelog has the users upgrade their clients too.
    old=$shoal && ln -sf "$old" old/shoal
fi
# The proxies of the earlier release go on until their successors serve.
# shellcheck disable=SC2016 # for the shell of the machine
check "no proxy of the earlier release is left" within 60 each sh -c '! ls -l /proc/$(pgrep -of "^shoal proxy")/exe | grep deleted'
touch stop && wait "${clients[@]}"
build=$(shoal --version)
check "all hosts have $build" each sh -c "[ \"\$(shoal --version)\" = '$build' ] && ! ls /run/*.deb"
same() { [ -n "$1" ] && diff <(echo "$1") <("${@:2}"); }
check "no task was replaced" same "$before" tasks
check "the certificate is the same" same "$serial" certificate
answered() { ! grep -v ^Visit asked-* && cat asked-* | grep -c ^Visit; }
check "no request has failed" answered
kept() { ! comm -23 <(cut -d' ' -f2 asked-* | sort) <(rows) | grep .; }
check "each visit has its row" kept

echo "== the earlier client, and what the earlier release has stored"
check "it lists the nodes over ssh" same "$(printf '%s\n' m1 m2 w1)" sh -c "'$old' node ls --format '{{.Hostname}}' | sort"
SHOAL_CONFIG=$work/ana check "with it, the user releases a migration" as_before block 4 'Visit .*, from 192.0.2.1$'
is_confined() {
    as_ana network create -d overlay bank_more
    [ $? -eq 8 ] && as_ana network ls >networks && ! grep bank_net networks
}
check "the user is still confined" is_confined
check "it rolls back" as_before block 5 'Visit [0-9]*$'
check "the old snapshot is restored" shoal snapshot restore shop_db --snapshot "$snapshot"
check "the database has the rows of that snapshot" within 60 same "$(cat rows-of-snapshot)" rows
check "the shop answers" within 30 visit
finish
