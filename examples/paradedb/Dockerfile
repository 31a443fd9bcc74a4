# ParadeDB whose containers form a cluster: its own image, with one more program as process 1.
#
#   docker build -t pgquorum-paradedb .
#
# Its hook, its libraries and its settings stay as they are.
ARG PGQUORUM=pgquorum:18
ARG BASE=paradedb/paradedb:latest-pg18
FROM ${PGQUORUM} AS pgquorum

FROM ${BASE}
COPY --from=pgquorum /usr/local/bin/pgquorum /usr/local/bin/pgquorum
USER root
RUN ["pgquorum", "extension"]
# As in the images of Postgres 18: one volume holds the data and, beside them, the cluster's state.
ENV PGDATA=/var/lib/postgresql/${PG_MAJOR}/docker
VOLUME /var/lib/postgresql
EXPOSE 5432 7432 8008
STOPSIGNAL SIGINT
HEALTHCHECK NONE
ENTRYPOINT ["pgquorum", "run"]
CMD ["postgres"]
