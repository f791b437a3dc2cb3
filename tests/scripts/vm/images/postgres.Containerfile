FROM localhost/debian
# Without the compiler for queries and without Perl: emulated machines unpack slowly.
RUN mkdir -p /etc/postgresql-common && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf && \
    apt-get update -qq && apt-get install -y -qq -o Dpkg::Options::=--force-confold postgresql >/dev/null && \
    ln -s /usr/lib/postgresql/*/bin/initdb /usr/lib/postgresql/*/bin/postgres /usr/local/bin && \
    rm -rf /var/cache/apt/* /var/lib/apt/lists/* /usr/lib/*/libLLVM* /usr/lib/*/libz3* /usr/lib/*/perl \
        /usr/lib/*/libperl* /usr/share/perl /usr/share/i18n /usr/lib/postgresql/*/lib/bitcode && \
    install -d -o postgres -g postgres -m 700 /data
ENV PGDATA=/data
USER postgres
# A new volume gets a copy of these files. The server starts only if their owners and modes are right.
RUN initdb --no-sync --auth trust && echo 'host all all all trust' >>/data/pg_hba.conf
WORKDIR /data
VOLUME /data
EXPOSE 5432
# On SIGTERM, it would wait for its clients.
STOPSIGNAL SIGINT
CMD ["postgres", "-c", "listen_addresses=*", "-c", "jit=off"]
