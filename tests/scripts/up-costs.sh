#!/usr/bin/env bash
# Measures what `shoal up` costs with an image of 300 MB, here and at a round trip of 50 ms: up-costs.sh [PROGRAM]
#
# The builder is buildah. Its own time and bytes are measured by the same build without Shoal.
# shellcheck disable=SC2016 # the shell of the host expands these lines
set -uo pipefail
repo=$(realpath "$(dirname "$0")/../..")
shoal=${1:-}
. "$repo/tests/scripts/lab.sh"
cd "$work" && mkdir -p app tmp && cp demo.tar app || exit 1
printf '[storage]\ndriver = "overlay"\ngraphroot = "%s/store"\nrunroot = "/run/store"\n' "$work" >storage.conf
head -c 300000000 /dev/urandom >large
printf 'FROM localhost/base\nCOPY page /page\n' >app/Dockerfile
echo 1 >app/page
for count in 1 8 32; do
    { echo "name: s$count"; echo services:; } >"s$count.yaml"
    for n in $(seq "$count"); do
        echo "  n$n: {build: app, image: s${count}_app, command: sleep 9999, stop_signal: SIGKILL, volumes: ['./f$n:/f:ro']}"
        echo "$n" >"f$n"
    done >>"s$count.yaml"
done
on m1 "setsid /usr/bin/python3 $repo/tests/scripts/delay.py /run/far.sock \$SHOAL_HOST >delay.log 2>&1 &"

with() { on m1 "unset DOCKER_CONFIG; export SHOAL_BUILDER=buildah BUILDAH_ISOLATION=chroot CONTAINERS_STORAGE_CONF=$work/storage.conf TMPDIR=$work/tmp; $1"; }
# cost WHAT LINE: the time of the line, and what its processes have written to files.
cost() {
    with "began=\$EPOCHREALTIME; $2 >said 2>&1 || { cat said; exit 1; }
          awk -v time=\"\$((\${EPOCHREALTIME/./} - \${began/./}))\" '/^write_bytes/ { printf \"$1: %.2f s, %.1f MB\\n\", time / 1e6, \$2 / 1e6 }' /proc/\$\$/io" ||
        failed=$((failed + 1))
}

with 'base=$(buildah from scratch); buildah add -q $base demo.tar /; buildah copy -q $base large /large; buildah commit -q --rm $base base' >/dev/null
cost 'the first up, at 50 ms' 'shoal -H /run/far.sock up -f s1.yaml'
for count in 1 8 32; do
    with "shoal up -f s$count.yaml" >said 2>&1 || cat said
    cost "unchanged, $count services" "shoal up -f s$count.yaml"
    cost "unchanged, $count services, at 50 ms" "shoal -H /run/far.sock up -f s$count.yaml"
done
mkdir code && cd code && git init -q || exit 1
for n in $(seq 2000); do mkdir -p "d$((n % 50))" && head -c 4000 /dev/urandom >"d$((n % 50))/$n"; done
echo 'services: {web: {image: demo, pull_policy: never, command: sleep 9999, stop_signal: SIGKILL, volumes: [".:/code"]}}' >compose.yaml
git add . && git -c user.name=a -c user.email=a@a.test -c gc.auto=0 commit -qm 1 && git gc -q && cd .. || exit 1
with 'shoal up -f code/compose.yaml' >said 2>&1 || cat said
for _ in 1 2 3 4 5; do cost 'unchanged, with a copy of 2,000 files' 'shoal up -f code/compose.yaml'; done
cost 'the builder alone' 'buildah build --layers --format=docker --tag s8_app app'
echo 2 >app/page
cost 'an edit, without the wait' 'shoal up --detach -f s8.yaml'
for socket in '$SHOAL_HOST' /run/far.sock; do
    head -c 300000000 /dev/urandom >large
    with 'new=$(buildah from scratch); buildah copy -q $new large /large; buildah commit -q --rm $new docker-archive:large.tar' >/dev/null
    cost "an upload of 300 MB through ${socket#\$}" "shoal -H $socket image upload -i large.tar large"
    rm large.tar
done
with "umount $work/store/overlay" 2>/dev/null
exit "$((failed > 0))"
