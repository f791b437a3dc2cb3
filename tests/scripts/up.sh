#!/usr/bin/env bash
# Runs `shoal up` with real builders, and times its releases: up.sh [PROGRAM [BUILDER…]]
#
# `podman-docker` is podman under the name docker, as that package installs it.
# shellcheck disable=SC2317 # `check` calls the functions
set -uo pipefail
repo=$(realpath "$(dirname "$0")/../..")
shoal=${1:-}
builders=("${@:2}")
[ $# -gt 1 ] || builders=(docker podman podman-docker buildah)
. "$repo/tests/scripts/lab.sh"
cd "$work" && mkdir -p base app bin && cp demo.tar base || exit 1
ln -s "$(command -v podman)" bin/docker
printf '[storage]\ndriver = "vfs"\ngraphroot = "%s/store"\nrunroot = "/run/store"\n' "$work" >storage.conf
printf 'FROM scratch\nADD demo.tar /\nHEALTHCHECK CMD ["touch", "/checked"]\n' >base/Dockerfile
printf 'FROM localhost/shop_zero\nCOPY page /www/page\n' >app/Dockerfile
# By their names, `app` would be built before its base.
cat >compose.yaml <<'END'
name: shop
services:
  zero: {build: base, image: localhost/shop_zero, command: "true"}
  app:
    build: app
    command: httpd -f -h /www
    stop_signal: SIGKILL
    depends_on: [zero]
    x-shoal-routes: ["shop.test:80"]
    deploy: {replicas: "${REPLICAS:-3}"}
END
on m1 "setsid dockerd --data-root $work/docker --storage-driver vfs --bridge none --iptables=false --oom-score-adjust 0 >docker.log 2>&1 &"

# with LINE: runs it where `$program` is the builder.
with() {
    on m1 "unset DOCKER_HOST DOCKER_CONFIG; export DOCKER_BUILDKIT=0 BUILDAH_ISOLATION=chroot CONTAINERS_STORAGE_CONF=$work/storage.conf
           export SHOAL_BUILDER=$program REPLICAS=$replicas; $1"
}
serves() { [ "$(on w1 "curl -sS -H 'Host: shop.test' -w '\n' 'http://127.0.0.1/page?[1-60]'" | sort -u)" = "$1" ]; }
up() {
    local began=$EPOCHREALTIME
    with 'shoal up' >said 2>&1 || { cat said; return 1; }
    awk -v what="$builder, $replicas replicas, $1" "BEGIN { printf \"%s: %.1f s\\n\", what, $EPOCHREALTIME - $began }" >>took
}
release() { printf %s "$1" >app/page && up "${2:-an edit}" && serves "$1"; }
is_unchanged() { up unchanged && grep -q 'no service is new or different' said && serves "$1"; }
has_no_tag_left() { ! with "$program images" | grep shoal-build; }

for builder in "${builders[@]}"; do
    program=$builder replicas=3
    [ "$builder" != podman-docker ] || program=$work/bin/docker
    [ "$builder" != docker ] || within 30 with 'docker version' >/dev/null
    check "$builder builds a base first" release "$builder-1" 'the first deploy'
    check "the image keeps its health check" on m1 'shoal exec shop_app.1 ls /checked'
    with "for tag in a v1 z; do $program tag shop_app shop_app:\$tag; done"
    check "an edit is served, although the name has other tags" release "$builder-2"
    check "an unchanged directory changes nothing" is_unchanged "$builder-2"
    check "no tag of a build is left" has_no_tag_left
    if [ "$builder" = "${builders[0]}" ]; then
        replicas=10
        check "it scales" up 'scaled'
        check "an edit is served by ten replicas" release "$builder-3"
    fi
    on m1 'shoal stack rm shop' >/dev/null
done
cat took
finish
