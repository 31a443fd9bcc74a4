# The image of pgquorum: any Postgres image, with one static binary as PID 1.
#
#   docker build -t pgquorum:18 .                                  on the official image
#   docker build -t pgquorum:17 --build-arg BASE=postgres:17 .
#   docker build -t pgquorum-gateway --target gateway .            the program alone, for gateways
#
# Nothing here needs BuildKit. images/release builds the published images from this file.

# Podman does not resolve the short name postgres.
ARG BASE=docker.io/library/postgres:18
ARG GO_IMAGE=golang:1.27-bookworm

# The compiler runs natively, whatever the target. The classic builder sets neither variable, and builds for its own machine.
FROM --platform=${BUILDPLATFORM:-linux} ${GO_IMAGE} AS build
ARG TARGETARCH
ARG GOPROXY
WORKDIR /src
# Dependencies first, in a layer of their own.
COPY go.mod go.sum ./
COPY images/deps ./images/deps
COPY images/compile ./images/
RUN GOARCH=$TARGETARCH sh images/compile /dev/null ./images/deps
COPY . .
ARG VERSION
ARG IMAGE_PREFIX
RUN GOARCH=$TARGETARCH sh images/compile /out/pgquorum
RUN mkdir -p /out/volume/postgresql

# A gateway needs nothing but the program, and neither does a witness. UID 65534 is nobody on most systems.
FROM scratch AS gateway
COPY --from=build /out/pgquorum /usr/local/bin/pgquorum
# An empty /var of root's. Builders differ in whom they give the parents that the next COPY would make.
COPY --from=build /out/volume/postgresql /var
# A new volume for a witness takes its owner from here.
COPY --from=build --chown=65534:65534 /out/volume /var/lib
ENV PATH=/usr/local/bin
USER 65534:65534
EXPOSE 5432 5433
CMD ["pgquorum", "gateway"]

# What is built without --target comes last.
FROM ${BASE}
COPY --from=build /out/pgquorum /usr/local/bin/pgquorum
# PID 1 needs root for a moment, to read secrets and to give the volume to Postgres, which never runs as root.
USER root
# For those who want functions in SQL: CREATE EXTENSION pgquorum.
RUN ["pgquorum", "extension"]
# The layout of the 18 images for every major: one volume that holds PGDATA and, beside it, the cluster's state.
ENV PGDATA=/var/lib/postgresql/${PG_MAJOR}/docker
VOLUME /var/lib/postgresql
EXPOSE 5432 7432 8008
# SIGINT is a fast, clean shutdown; a SIGTERM to an official image waits for clients for ever.
STOPSIGNAL SIGINT
# The base image's health check would fail while a node waits for its peers, and some orchestrators would then kill it.
# Use `pgquorum health` in your own.
HEALTHCHECK NONE
ENTRYPOINT ["pgquorum", "run"]
CMD ["postgres"]
