#!/usr/bin/env bash
# Measures a published port on a host with ufw, beside the same port under another build:
#     firewalled.sh OTHER [PROGRAM]      (default: target/release/shoal)
# nginx answers in a container's network. The rounds alternate between two labs, and the last lines are the medians.
set -euo pipefail
repo=$(realpath "$(dirname "$0")/../..")
programs=("$(realpath -e "$1")" "$(realpath -e "${2:-$repo/target/release/shoal}")")
rounds=${ROUNDS:-7} url=http://172.31.0.101:8080
. "$repo/deploy/checks.sh"
. "$repo/deploy/deps.sh"
deps lab test
work=$(mktemp -d /var/tmp/shoal.XXXXXX)
lab() { "${programs[$1]}" lab --name "firewalled$$-$1" "${@:2}"; }
on() { lab "$1" exec "$2" -- env PATH="$(dirname "${programs[$1]}"):$PATH" bash -ec "cd $work; $3" </dev/null; }
trap 'lab 0 down >/dev/null; lab 1 down >/dev/null; rm -rf "$work"' EXIT

demo_image "$work/demo.tar"
truncate -s 4G "$work/large"
cat >"$work/nginx.conf" <<END
user root; pid /run/nginx.pid; error_log /dev/null; events {}
http {
    access_log off; sendfile on; root $work;
    $(printf '%s_temp_path /run; ' client_body proxy fastcgi uwsgi scgi)
    server { listen 80 backlog=4096; location = / { return 200; } }
}
END
for side in 0 1; do
    lab $side up --managers 1 --workers 1 >/dev/null
    on $side w1 "sh $repo/tests/tests/lab/ingress/firewalls/install.sh $repo/target/firewalls
        ufw allow 4789/udp; ufw allow 8080/tcp; ufw --force enable; shoal image import demo.tar demo
        nsenter --net=/run/shoal/netns/\$(shoal run -d -p 8080:80 demo idle) nginx -e /dev/null -c $work/nginx.conf" >/dev/null
    within 30 on $side m1 "curl -fsS $url"
done

for _ in $(seq "$rounds"); do
    for side in 0 1; do
        on $side m1 "wrk -t1 -c16 -d3 -H 'Connection: close' $url" | awk '/^Requests.sec/ { print $2 }' >>"$work/connections.$side"
        on $side m1 "curl -fsS -o /dev/null -w '%{speed_download}\n' $url/large" >>"$work/bytes.$side"
    done
done
median() { sort -n "$work/$1" | sed -n "$(((rounds + 1) / 2))p"; }
for what in connections bytes; do
    awk -v what=$what -v other="$(median $what.0)" -v own="$(median $what.1)" \
        'BEGIN { printf "%s a second: %.0f, and %.0f with the other build: %.2f\n", what, own, other, own / other }'
done
