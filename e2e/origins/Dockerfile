# SPDX-License-Identifier: Apache-2.0
# The clusters that docs/guides/layouts.md migrates from, with the real programs: see TestMovingIn.
ARG BASE
FROM ${BASE}
ARG PACKAGES
RUN apt-get update -qq -o Acquire::Check-Valid-Until=false && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends ${PACKAGES} >/dev/null
COPY patroni autofailover bitnami /usr/local/bin/
ARG PREPARE=true
RUN ${PREPARE}
ENTRYPOINT []
