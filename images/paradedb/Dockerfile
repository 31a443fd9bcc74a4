# A test stand-in for paradedb/paradedb: its layout, Debian's pgvector and pg_cron, and a stub pg_search that indexes
# nothing. images/paradedb/build builds it when no registry has the real image.
ARG BASE=postgres:18

FROM ${BASE} AS build
# Only unpack the server headers: installing their package would pull in a second compiler.
RUN apt-get update -qq -o Acquire::Check-Valid-Until=false \
    && apt-get install -y -qq --no-install-recommends gcc libc6-dev >/dev/null \
    && cd /tmp && apt-get download -qq postgresql-server-dev-${PG_MAJOR} libpq-dev && for p in *.deb; do dpkg -x $p /; done
COPY pg_search.c /src/
ARG VERSION
RUN gcc -DMINOR=$(echo $VERSION | cut -d. -f2) -O2 -Wall -Werror -fPIC -shared -I/usr/include/postgresql/${PG_MAJOR}/server -I/usr/include/postgresql \
        -o /src/pg_search.so /src/pg_search.c

FROM ${BASE}
RUN apt-get update -qq -o Acquire::Check-Valid-Until=false \
    && apt-get install -y -qq --no-install-recommends postgresql-${PG_MAJOR}-pgvector postgresql-${PG_MAJOR}-cron >/dev/null \
    && rm -rf /var/lib/apt/lists/*
RUN conf=/usr/share/postgresql/postgresql.conf.sample \
    && sed -i "s/^#shared_preload_libraries = ''/shared_preload_libraries = 'pg_search,pg_cron,pg_stat_statements'/" $conf \
    && grep -q "^shared_preload_libraries = 'pg_search" $conf \
    && printf "cron.database_name = 'postgres'\npg_stat_statements.track = 'top'\n" >>$conf
COPY --from=build /src/pg_search.so /usr/lib/postgresql/${PG_MAJOR}/lib/
ARG VERSION
COPY pg_search.control /usr/share/postgresql/${PG_MAJOR}/extension/
COPY pg_search.sql /usr/share/postgresql/${PG_MAJOR}/extension/pg_search--${VERSION}.sql
RUN echo "default_version = '$VERSION'" >>/usr/share/postgresql/${PG_MAJOR}/extension/pg_search.control
COPY 10_bootstrap_paradedb.sh /docker-entrypoint-initdb.d/
