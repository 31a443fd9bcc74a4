# PgBouncer publishes no image. This one shares its layers with the nodes' image.
ARG BASE=docker.io/library/postgres:18
FROM ${BASE}
RUN apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends pgbouncer openssl >/dev/null \
    && rm -rf /var/lib/apt/lists/*
