# The image of pgquorum: any Postgres image, with one static binary as PID 1.
#
#   docker build -t pgquorum:18 .                                  on the official image
#   docker build -t pgquorum:17 --build-arg BASE=postgres:17 .
#   docker build -t pgquorum-gateway --target gateway .            the program alone, for gateways
#
# Nothing here needs BuildKit.
ARG BASE=postgres:18
ARG GO_IMAGE=golang:1.26-bookworm

FROM ${GO_IMAGE} AS build
ARG GOPROXY
WORKDIR /src
# The modules alone first: they change seldom, and are kept in their own layer.
COPY go.mod go.sum ./
COPY images/deps ./images/deps
RUN CGO_ENABLED=0 GOFLAGS=-buildvcs=false go build -trimpath -tags grpcnotrace,nethttpomithttp2 -ldflags "-s -w" -o /dev/null ./images/deps
COPY . .
ARG VERSION
# Functions at every 8 bytes, not 32: the binary is 0.24 MB smaller.
RUN CGO_ENABLED=0 GOFLAGS=-buildvcs=false go build -trimpath -tags grpcnotrace,nethttpomithttp2 \
        -ldflags "-s -w -funcalign=8 -X main.version=${VERSION:-$(sh images/version)}" -o /out/pgquorum ./entrypoint
RUN mkdir -p /out/volume/postgresql

# A gateway needs nothing but the program, and neither does a witness. Their user needs no name: it is nobody's number on most systems.
FROM scratch AS gateway
COPY --from=build /out/pgquorum /usr/local/bin/pgquorum
# A new volume for a witness takes its owner from here.
COPY --from=build --chown=65534:65534 /out/volume /var/lib
ENV PATH=/usr/local/bin
USER 65534:65534
EXPOSE 5432 5433
CMD ["pgquorum", "gateway"]

# What is built without --target comes last.
FROM ${BASE}
COPY --from=build /out/pgquorum /usr/local/bin/pgquorum
# Process 1 needs root for a moment, to read secrets and to give the volume to Postgres, which never runs as root.
USER root
# For those who want functions in SQL: CREATE EXTENSION pgquorum.
RUN ["pgquorum", "extension"]
# The layout of the 18 images for every major: one volume that holds PGDATA and, beside it, the cluster's state.
ENV PGDATA=/var/lib/postgresql/${PG_MAJOR}/docker
VOLUME /var/lib/postgresql
EXPOSE 5432 7432 8008
# SIGINT is a fast, clean shutdown; a SIGTERM to an official image waits for clients for ever.
STOPSIGNAL SIGINT
# A check of the base image would call a node that waits for its peers unhealthy, and some orchestrators end it then. For
# one of your own: pgquorum health.
HEALTHCHECK NONE
ENTRYPOINT ["pgquorum", "run"]
CMD ["postgres"]
