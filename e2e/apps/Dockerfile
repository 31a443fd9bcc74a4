# Real applications and drivers, as Debian 13 packages them. Their scripts are mounted.
ARG BASE=postgres:17
FROM ${BASE}
# No package may set up a database of its own.
RUN mkdir -p /usr/share/man/man1 /etc/dbconfig-common && echo dbc_install=false >/etc/dbconfig-common/config \
    && printf '%s boolean false\n' 'redmine redmine/instances/default/dbconfig-install' 'miniflux miniflux/dbconfig-install' | debconf-set-selections \
    && apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
        python3-django python3-psycopg gunicorn python3-asyncpg python3-aiohttp redmine redmine-pgsql puma \
        mediawiki php-cli php-pgsql php-mbstring php-xml php-intl miniflux nodejs node-pg \
        default-jdk-headless libhikaricp-java libpostgresql-jdbc-java libslf4j-java libminion-perl libmojo-pg-perl >/dev/null \
    && rm -rf /var/lib/apt/lists/*
ENTRYPOINT []
