# ParadeDB's own image with pgquorum as PID 1, so that its containers form a cluster.
#
#   docker build -t pgquorum-paradedb .
#
# Its init script, libraries and settings are unchanged.
ARG PGQUORUM=pgquorum:18
ARG BASE=paradedb/paradedb:latest-pg18
FROM ${PGQUORUM} AS pgquorum

FROM ${BASE}
COPY --from=pgquorum /usr/local/bin/pgquorum /usr/local/bin/pgquorum
USER root
RUN ["pgquorum", "extension"]
# As in the Postgres 18 images, one volume holds the data directory and, next to it, the cluster's state.
ENV PGDATA=/var/lib/postgresql/${PG_MAJOR}/docker
VOLUME /var/lib/postgresql
EXPOSE 5432 7432 8008
STOPSIGNAL SIGINT
HEALTHCHECK NONE
ENTRYPOINT ["pgquorum", "run"]
CMD ["postgres"]
