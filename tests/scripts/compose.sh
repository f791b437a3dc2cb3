#!/usr/bin/env bash
# Tries Docker's API with Docker Compose 5, Docker's command 29 and Testcontainers for Python:
#     compose.sh [PROGRAM]      (default: a build of this checkout)
# The first two come from conda-forge and the third from PyPI, into target/compose. Needs micromamba and root.
# It also tries `docker login` with `stack deploy --with-registry-auth`.
# shellcheck disable=SC2016,SC2317 # other shells expand the quoted text, and `check` calls the functions
set -uo pipefail
repo=$(realpath "$(dirname "$0")/../..")
shoal=${1:-}
dir=$repo/target/compose
[ -e "$dir/bin/docker" ] || micromamba create -y -q -p "$dir" -c conda-forge docker-cli=29 docker-compose=5 python=3.12 pip || exit
"$dir/bin/python" -c 'import testcontainers' 2>/dev/null || "$dir/bin/python" -m pip install -q 'testcontainers==4.*' || exit
. "$repo/tests/scripts/lab.sh"
mkdir -p "$work/config/cli-plugins" "$work/bin" "$work/shop"
ln -s "$(find "$dir" -name docker-compose -type f | head -n1)" "$work/config/cli-plugins"
ln -s "$dir/bin/docker" "$work/bin"
PATH=$work/bin:$PATH

echo "== Compose"
cat >"$work/shop/compose.yaml" <<'END'
services:
  db:
    image: stateful
    pull_policy: never
    command: idle
    environment: [ROUND]
    healthcheck: { test: [CMD, "true"], interval: 1s }
  web:
    image: demo
    pull_policy: never
    command: serve
    ports: ["8080:80"]
    depends_on: { db: { condition: service_healthy } }
END
compose() { on m1 "cd shop; ROUND=${ROUND:-1} docker compose $1"; }
check "an image declares a volume" on m1 'docker import --change "VOLUME /data" demo.tar stateful >/dev/null'
check "up --wait" compose 'up --wait'
check "the port answers" on m1 'curl -sS --fail --retry 5 --retry-all-errors http://127.0.0.1:8080/'
check "db writes to the image's volume" compose 'exec -T db sh -c "echo kept >/data/row"'
ROUND=2 check "another variable creates db again" compose 'up --wait 2>&1 | grep "db-1.*Recreated"'
check "its data is there" compose 'exec -T db sh -c "cat /data/row; echo \$ROUND" | xargs | grep -x "kept 2"'
check "down" compose down
check "no container and no network is left" on m1 '[ -z "$(docker ps -aq; docker network ls -q --filter name=shop)" ]'

echo "== Testcontainers"
cat >"$work/test.py" <<'END'
import urllib.request

from testcontainers.core.container import DockerContainer
from testcontainers.core.wait_strategies import LogMessageWaitStrategy

command = ["sh", "-c", "hostname >/www/index.html; httpd -p 80 -h /www; echo ready; exec idle"]
web = DockerContainer("demo").with_command(command).with_exposed_ports(80).waiting_for(LogMessageWaitStrategy("ready"))
with web:
    assert urllib.request.urlopen(f"http://127.0.0.1:{web.get_exposed_port(80)}/").read()
    assert web.exec(["echo", "hi"]).output == b"hi\n"
END
# The reaper is an image of a public registry.
check "it starts a container, reaches it and removes it" \
    on m1 "TESTCONTAINERS_RYUK_DISABLED=true TESTCONTAINERS_CONNECTION_MODE=docker_host $dir/bin/python test.py"
check "no container is left" on m1 '[ -z "$(docker ps -aq)" ]'

echo "== a pipeline that logs in and deploys"
registry=172.31.0.11:5000
cat >"$work/registry.yaml" <<END
version: 0.1
storage: { filesystem: { rootdirectory: $work/registry } }
http: { addr: '$registry' }
auth: { htpasswd: { realm: lab, path: htpasswd } }
END
printf 'services:\n  app:\n    image: %s/app:1\n    command: idle\n    deploy: { mode: global }\n' $registry >"$work/stack.yaml"
on m1 "htpasswd -Bbc htpasswd team right 2>/dev/null; setsid docker-registry serve registry.yaml >registry.log 2>&1 &
    shoal registry set --http $registry" >/dev/null
check "a private registry has an image" within 30 on m1 "gzip -k -f demo.tar
    skopeo copy -q --dest-tls-verify=false --dest-creds team:right tarball:demo.tar.gz docker://$registry/app:1"
check "docker login refuses a wrong password" on m1 "! echo wrong | docker login -u team --password-stdin $registry"
check "and takes the right one" on m1 "echo right | docker login -u team --password-stdin $registry"
check "docker pull uses it" on m1 "docker pull -q $registry/app:1"
check "stack deploy --with-registry-auth" on m1 'docker stack deploy --detach=false --with-registry-auth -c stack.yaml shop'
check "both hosts run the image, by its digest" on m1 'shoal service ls | grep -o 2/2 && shoal service inspect shop_app | grep -c app:1@sha256'

finish
