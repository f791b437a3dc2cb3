#!/usr/bin/env bash
# Makes stand-ins for the public images of docs/tutorial.md out of Debian's programs: tutorial-images.sh
# They go into buildah's storage as python:3-slim and postgres:17. Python has psycopg2 already, and its `pip` only checks that.
set -euo pipefail
repo=$(realpath "$(dirname "$0")/../..")
. "$repo/deploy/deps.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# system ROOT FILE…: a root with busybox, and the libraries that the files need.
system() {
    mkdir -p "$1"/{bin,etc,tmp}
    chmod 1777 "$1/tmp"
    cp "$(command -v busybox)" "$1/bin/"
    for applet in sh cat test; do ln -s busybox "$1/bin/$applet"; done
    printf 'root:x:0:0::/:/bin/sh\npostgres:x:999:999::/tmp:/bin/sh\n' >"$1/etc/passwd"
    printf 'root:x:0:\npostgres:x:999:\n' >"$1/etc/group"
    ldd "${@:2}" | grep -oE '/(usr/)?lib[^ ]*\.so[.0-9]* ' | sort -u | xargs cp -L --parents -t "$1"
}

python=$(realpath /usr/bin/python3)
modules=/usr/lib/$(basename "$python")
system python "$python" /usr/lib/python3/dist-packages/psycopg2/*.so "$modules"/lib-dynload/_{ssl,decimal}.*
tar -cf - --exclude={test,'config-*',pydoc_data,lib2to3,idlelib} -C / "${python#/}" "${modules#/}" usr/lib/python3/dist-packages/psycopg2 |
    tar -xf - -C python
ln -s "$python" python/bin/python
printf '#!/bin/sh\nexec python -c "import psycopg2"\n' >python/bin/pip
chmod +x python/bin/pip
printf 'FROM scratch\nCOPY python /\nENV PATH=/bin\n' >Dockerfile
buildah build --quiet --timestamp 0 -t docker.io/library/python:3-slim . >/dev/null

programs=$(echo "$docker_files"/usr/lib/postgresql/*)
version=$(basename "$programs")
system postgres "$programs"/bin/{postgres,initdb,pg_ctl,psql,pg_dump}
tar -cf - -C "$docker_files" usr/lib/postgresql/"$version"/{bin/{postgres,initdb,pg_ctl,psql,pg_dump},lib/{plpgsql,dict_snowball}.so} \
    --exclude=man usr/share/postgresql | tar -xf - -C postgres
mkdir -p postgres/var/lib/postgresql/data postgres/var/run/postgresql
cp -rL --parents /usr/share/zoneinfo/UTC postgres
cat >postgres/bin/start <<'END'
#!/bin/sh
set -e
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" >/tmp/password
    initdb --no-sync --auth-local trust --auth-host scram-sha-256 --pwfile /tmp/password
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec postgres -c 'listen_addresses=*' -c jit=off -c shared_buffers=16MB
END
# shellcheck disable=SC2016 # for the container's shell
printf '#!/bin/sh\nexec busybox grep -qs ready "$PGDATA/postmaster.pid"\n' >postgres/bin/pg_isready
chmod +x postgres/bin/{start,pg_isready}
cat >Dockerfile <<END
FROM scratch
COPY postgres /
RUN busybox chown postgres /var/lib/postgresql/data /var/run/postgresql && busybox chmod 700 /var/lib/postgresql/data
ENV PATH=/bin:/usr/lib/postgresql/$version/bin PGDATA=/var/lib/postgresql/data
VOLUME /var/lib/postgresql/data
USER postgres
STOPSIGNAL SIGINT
CMD ["start"]
END
buildah build --quiet --timestamp 0 -t docker.io/library/postgres:17 . >/dev/null
