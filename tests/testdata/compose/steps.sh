#!/usr/bin/env bash
# Takes the project through its steps on a lab host, and prints what its containers and a client see:
#     steps.sh docker|shoal DIRECTORY
# All hosts must share the new DIRECTORY, and have the image of image.sh.
set -euo pipefail
umask 022
here=$(realpath "$(dirname "$0")") engine=$1
export LC_ALL=C OUT=$2/out OF_SHELL=shell BOTH=shell
unset UNSET
mkdir -p "$OUT"/{events,answers,exit} "$2/device"
chmod -R 777 "$OUT"
: >"$OUT/question"
readlink /proc/self/ns/* >"$OUT/namespaces"
cp -r --no-preserve=mode "$here/project" "$2"
cd "$2/project"
chmod 750 scripts/run
chmod 640 word.txt
"$here/image.sh" tar >app/root.tar
echo device >"$2/device/file"
export DEVICE=$2/device DOCKER_BUILDKIT=0 SHOAL_BUILDER=buildah BUILDAH_ISOLATION=chroot CONTAINERS_STORAGE_CONF=$2/storage.conf
printf '[storage]\ndriver = "vfs"\ngraphroot = "%s/store"\nrunroot = "/run/store"\n' "$2" >"$2/storage.conf"

compose() { timeout 300 "$engine" compose "$@" </dev/null; }
begin() { step=$1; echo "== $step, after $SECONDS s" >&2; }
say() { echo "$step $1: $("${@:2}" | xargs)" | sed "s, $,,"; }
either() { if [ "$engine" = docker ]; then echo "$1"; else echo "$2"; fi; }
lines() { "$@" | wc -l; }
status() { "$@" >&2 && echo 0 || echo $?; }
has() { test "$(find "$OUT/$1" -type f | wc -l)" "$2" "$3"; }
await() {
    local end=$((SECONDS + 90))
    until "$@"; do
        [ $SECONDS -lt $end ] || { echo "$step: timed out: $*" >&2; ls -R "$OUT" >&2; exit 1; }
        sleep 0.1
    done
}
# ask COUNT: prints the answers of so many containers, and what has happened to each service since the last step.
ask() {
    echo "$step" >"$OUT/question"
    await has answers -ge "$1"
    : >"$OUT/question"
    {
        find "$OUT/answers" -type f -exec cat {} \; -delete
        for file in "$OUT"/events/*; do
            [ ! -e "$file" ] || { echo "${file##*/} events: $(sort "$file" | xargs)"; rm "$file"; }
        done
    } | sort -u | sed "s/^/$step /; s/ $//"
}
end() { echo "$2" >"$OUT/status" && mv "$OUT/status" "$OUT/exit/$1"; }
page() { curl -s -m 2 "http://$1/" || true; }
is_served() { [ -n "$(page "$1")" ]; }
# Compose returns before the programs listen.
up() { compose up -d >&2; await is_served 127.0.0.1:8080; await is_served 127.0.0.1:8090; }
trap '[ $? = 0 ] || { compose ps -a; compose logs --tail 9; } >&2' EXIT
all=15

begin first
"$engine" volume create outside >&2
"$engine" network create --driver "$(either bridge overlay)" outside >&2
up
ask $all
for at in 172.31.0.11:8080 127.0.0.1:8081 172.31.0.11:8081; do say "client $at" page $at; done
for label in of=key file=1; do say "containers with $label" lines "$engine" ps -q --filter label=$label; done
say "networks with a label" lines "$engine" network ls -q --filter label=of=key
say "volumes with a label" "$engine" volume ls -q --filter label=of=key
say "exec sees" compose exec -T -e A=b tuned sh -c 'id; pwd; env | grep -E "^(A|WHO|HOME)=" | sort'
say logs compose logs --no-log-prefix plain
say "exec ends with" status compose exec -T plain sh -c 'exit 7'

begin again
up
ask $all

begin edit
sed -i s/ROUND=1/ROUND=2/ .env
echo edited >app.conf
echo edited >word.txt
up
ask $all

begin crash
end store 1
end policy 1
end never 1
end included 0
end web 0
end built 1
await has exit -eq 0
# Only Shoal restarts `built`.
ask $((all - $(either 4 3)))

begin mend
up
# Only Compose starts `included` again.
ask $((all - $(either 0 1)))

begin down
compose down >&2
ask 0
say client page 127.0.0.1:8080

begin last
up
ask $all

begin delete
compose down -v >&2
say volumes sh -c "$engine volume ls -q | grep -xE 'outside|given-name|shop_(named|device)' | sort -u"
