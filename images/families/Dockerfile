# Test stand-ins for the images in docs/reference/images.md. Each has one family's user, layout and entrypoint, as far as they
# affect PID 1. The extensions are Debian packages. To build one: images/families/build NAME.
#
# Few steps, because each is slow. An empty ENV hides a variable that only images based on the official one have.
ARG BASE=postgres:18

# pgvector/pgvector and postgis/postgis in one.
FROM ${BASE} AS packages
RUN apt-get update -qq -o Acquire::Check-Valid-Until=false \
    && apt-get install -y -qq --no-install-recommends postgresql-${PG_MAJOR}-pgvector postgresql-${PG_MAJOR}-postgis-3 \
        postgresql-${PG_MAJOR}-cron postgresql-${PG_MAJOR}-timescaledb postgresql-${PG_MAJOR}-pg-textsearch >/dev/null \
    && rm -rf /var/lib/apt/lists/*
COPY packages /

# timescale/timescaledb: the user of Alpine.
FROM packages AS timescaledb
COPY timescaledb /
RUN rm /docker-entrypoint-initdb.d/10* && usermod -u 70 postgres && groupmod -g 70 postgres \
    && chown -R postgres:postgres /var/lib/postgresql /run/postgresql \
    && echo "shared_preload_libraries = 'timescaledb'" >>/usr/share/postgresql/postgresql.conf.sample

# timescale/timescaledb-ha: never runs as root, and has PGDATA in a home directory.
FROM timescaledb AS timescaledb-ha
RUN usermod -u 1000 -d /home/postgres postgres && groupmod -g 1000 postgres && rm /usr/local/bin/gosu /usr/sbin/gosu \
    && mv /usr/local/bin/docker-entrypoint.sh / && rm /usr/local/bin/docker-en* \
    && install -d -o postgres -g postgres -m 0750 /home/postgres /home/postgres/pgdata /home/postgres/pgdata/data \
    && chown -R postgres:postgres /var/lib/postgresql /run/postgresql
ENV PG_MAJOR= PGDATA=/home/postgres/pgdata/data LANG=C.UTF-8
WORKDIR /home/postgres
USER postgres
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["postgres"]

# ghcr.io/immich-app/postgres: its entrypoint writes the configuration at each start. pgvecto.rs has no package: GiST and a library that
# does nothing take its names.
FROM packages AS immich
COPY immich /
RUN rm /docker-entrypoint-initdb.d/* && chmod 1777 /etc/postgresql && cd /usr/lib/postgresql/${PG_MAJOR}/lib && cp auto_explain.so vectors.so
ENV DB_STORAGE_TYPE=SSD
HEALTHCHECK --interval=5m CMD pg_isready
ENTRYPOINT ["/usr/local/bin/immich-docker-entrypoint.sh"]
CMD ["postgres", "-c", "config_file=/etc/postgresql/postgresql.conf"]

# supabase/postgres: the configuration, including pg_hba.conf, is outside PGDATA.
FROM packages AS supabase
COPY supabase /
RUN rm /docker-entrypoint-initdb.d/10* /usr/local/bin/docker-en[sf]* && chown -R postgres:postgres /etc/postgresql
ENV PG_MAJOR= PGDATA=/var/lib/postgresql/data POSTGRES_USER=supabase_admin POSTGRES_DB=postgres POSTGRES_HOST=/var/run/postgresql \
    POSTGRES_INITDB_ARGS="--allow-group-access --locale-provider=icu --encoding=UTF-8 --icu-locale=en_US.UTF-8"
HEALTHCHECK --interval=2s --timeout=2s --retries=10 CMD pg_isready -U postgres -h localhost
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres", "-D", "/etc/postgresql"]

# dhi.io/postgres: few programs, the server elsewhere, and an entrypoint that only this image has.
FROM packages AS hardened
COPY hardened /
RUN usermod -u 70 postgres && groupmod -g 70 postgres \
    && rm -r /docker-entrypoint-initdb.d /usr/local/bin/docker-en[sf]* /usr/local/bin/gosu /usr/sbin/gosu \
    && install -d -o postgres -g postgres -m 0700 /var/lib/postgresql/18/data && chown -R postgres:postgres /run/postgresql \
    && mkdir /opt/postgresql && mv /usr/lib/postgresql/18 /opt/postgresql/ && rm /usr/bin/psql /usr/bin/find /usr/bin/sed /usr/bin/grep
ENV PGDATA=/var/lib/postgresql/18/data PATH=/opt/postgresql/18/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
USER postgres
ENTRYPOINT ["/usr/local/bin/docker-entrypoint.sh"]
CMD []

# ghcr.io/cloudnative-pg/postgresql: packages only, with no entrypoint.
FROM packages AS bare
RUN usermod -u 26 postgres && rm -r /docker-entrypoint-initdb.d /usr/local/bin/docker-en* /usr/local/bin/gosu /usr/sbin/gosu \
    && chown -R postgres /var/lib/postgresql /run/postgresql
ENV PG_MAJOR= PGDATA= LANG=
USER 26
ENTRYPOINT []
CMD []
