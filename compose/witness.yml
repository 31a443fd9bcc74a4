# Two data nodes and a witness: pg3 votes but runs no PostgreSQL, so it needs little memory. Put this file next to
# docker-compose.yml and run:
#
#   docker compose -f docker-compose.yml -f witness.yml up -d
#
# Then set COMPOSE_FILE=docker-compose.yml:witness.yml in .env, so that later commands need no -f. If you have a
# docker-compose.override.yml, list it after docker-compose.yml in both places.
#
# docs/guides/install.md describes the loss of each node, and the same setup on three hosts.

x-data: &data
  environment:
    # Stop waiting for synchronous replication after the standby has been down this long. If unset, commits block until
    # it returns.
    PGQUORUM_DEGRADE: 30s

services:
  pg1: *data
  pg2: *data
  pg3:
    environment:
      PGQUORUM_DEGRADE: 30s
      PGQUORUM_ROLE: witness
    mem_limit: 64m
