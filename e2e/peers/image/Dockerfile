# SPDX-License-Identifier: Apache-2.0
# All systems that `make bench` compares, in one image: they run the same Postgres, which is Debian's.
ARG BASE=debian:trixie
ARG PROGRAM=pgquorum:18
FROM ${PROGRAM} AS program
FROM ${BASE}
RUN apt-get update -qq -o Acquire::Check-Valid-Until=false && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends postgresql-17 patroni python3-etcd etcd-server etcd-client \
        haproxy pg-auto-failover-cli postgresql-17-auto-failover >/dev/null && \
    rm -rf /var/lib/postgresql/17 /etc/postgresql/17 /var/lib/apt/lists/* && \
    echo 'max_connections = 200' >>/usr/share/postgresql/17/postgresql.conf.sample && \
    openssl req -new -x509 -nodes -days 3650 -subj /CN=peer -keyout /etc/peer.key -out /etc/peer.crt 2>/dev/null && \
    chown postgres /etc/peer.key
# All systems get data checksums. pg_auto_failover has no option for them.
RUN cd /usr/lib/postgresql/17/bin && mv initdb initdb.real && \
    printf '#!/bin/sh\nexec "$0.real" "$@" --data-checksums\n' >initdb && chmod +x initdb
COPY --from=program /usr/local/bin/pgquorum /usr/local/bin/
COPY peer /usr/local/bin/
ENV LANG=C.UTF-8 PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/usr/lib/postgresql/17/bin PG_MAJOR=17 PGDATA=/var/lib/postgresql/17/docker
VOLUME /var/lib/postgresql
# Patroni releases its leader lock only on this signal.
STOPSIGNAL SIGTERM
ENTRYPOINT []
