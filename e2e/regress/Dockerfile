# The test suites of Postgres and node-postgres, from Debian's sources. The base is the servers', so the versions match.
ARG BASE=postgres:18
FROM ${BASE}
WORKDIR /tests
# Of node-postgres' sources only the main archive is needed, and of the package for server programs not what it depends on.
RUN find /etc/apt -name '*.list' -o -name '*.sources' | xargs sed -i -e '/^deb /{p;s//deb-src /}' -e 's/^Types: deb$/Types: deb deb-src/' \
    && apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
        bison bzip2 flex gcc libc6-dev libpq-dev nodejs node-co node-pg >/dev/null \
    && cd /tmp && apt-get download -qq postgresql-server-dev-$PG_MAJOR && apt-get source -qq -d postgresql-$PG_MAJOR \
    && { apt-get source -qq -d node-postgres || ls node-postgres_*.orig.tar.gz; } \
    && dpkg -x postgresql-server-dev-*.deb sdk \
    && tar xf postgresql-*.orig.tar.* -C /tests --strip-components 3 --wildcards '*/src/test/regress/*' '*/src/test/isolation/*' '*/src/test/modules/libpq_pipeline/*' \
    && mkdir /tests/node \
    && tar xf node-postgres_*.orig.tar.gz -C /tests/node --strip-components 3 --wildcards '*/packages/pg/test/*' '*/packages/pg/script/*' '*/packages/pg/package.json' \
    && rm -rf /var/lib/apt/lists/* *.deb *.tar.*
# The tests find the installed node-postgres. Its queues come from a newer library, which does not let them set what they do not use.
RUN ln -s /usr/share/nodejs/pg/lib node/lib && sed -i '/_queue.drain/d' node/test/suite.js
RUN touch regress/pg_config_paths.h && cd isolation && bison -d -o specparse.c specparse.y && flex -o specscanner.c specscanner.l && cd .. \
    && build() { gcc -O1 -w -Iregress -Iisolation -I/tmp/sdk/usr/include/postgresql/$PG_MAJOR/server -I/usr/include/postgresql -I/usr/include/postgresql/internal \
        -DHOST_TUPLE='"linux-gnu"' -DSHELLPROG='"/bin/sh"' -DPGBINDIR='""' -DPKGLIBDIR='""' -o "$@"; } \
    && lib=/tmp/sdk/usr/lib/postgresql/$PG_MAJOR/lib && libs="$lib/libpgcommon.a $lib/libpgport.a -lpq" \
    && build regress/regress.so -fPIC -shared regress/regress.c \
    && build regress/pg_regress regress/pg_regress.c regress/pg_regress_main.c $libs \
    && build isolation/pg_isolation_regress regress/pg_regress.c isolation/isolation_main.c $libs \
    && build isolation/isolationtester isolation/isolationtester.c isolation/specparse.c isolation/specscanner.c $libs \
    && build modules/libpq_pipeline/libpq_pipeline modules/libpq_pipeline/libpq_pipeline.c $libs \
    && chown -R postgres /tests
USER postgres
ENTRYPOINT []
CMD ["sleep", "infinity"]
