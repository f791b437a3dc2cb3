# A lab for a script that prints checks: `. tests/scripts/lab.sh`. The caller sets `repo`, and `shoal`, the path of the
# program, or nothing for a build of this checkout. The manager m1 serves Docker's API, the worker w1 does not, and both have the image `demo`. The lab and the
# directory `work` are removed when the script ends.
# shellcheck shell=bash disable=SC2154 # the caller sets variables

[ "$(id -u)" -eq 0 ] || { echo "$(basename "$0" .sh): run as root" >&2; exit 1; }
. "$repo/deploy/build.sh"
. "$repo/deploy/checks.sh"
deps lab test || exit 1
shoal=$(program_or_build "$shoal") || exit 1
name=$(basename "$0" .sh)$$
work=$(mktemp -d /var/tmp/shoal.XXXXXX)
lab() { "$shoal" lab --name "$name" "$@"; }
trap 'lab down >/dev/null; rm -rf "$work"' EXIT

# on HOST SCRIPT: runs a script of bash in `work`. In it, `shoal` is the program, and Docker's clients ask the host.
on() {
    lab exec "$1" -- timeout "${limit:-300}" env PATH="$(dirname "$shoal"):$PATH" DOCKER_CONFIG="$work/config" \
        DOCKER_HOST=unix:///run/shoal/api/docker.sock bash -c "set -eo pipefail; cd $work; $2" </dev/null
}

finish() {
    echo "$(basename "$0" .sh): $passed passed, $failed failed, after $SECONDS s"
    exit "$((failed > 0))"
}

lab up --managers 1 --workers 1 >/dev/null || exit 1
printf 'docker-api = "unix:///run/shoal/api/docker.sock"\ndocker-api-write = true\n' >"/var/lib/shoal-lab/$name/hosts/m1/daemon.toml"
{ lab stop m1 && lab start m1; } >/dev/null || exit 1
demo_image "$work/demo.tar"
for host in m1 w1; do within 30 on $host 'shoal image import demo.tar demo' >/dev/null || exit 1; done
