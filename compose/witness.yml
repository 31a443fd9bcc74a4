# Two data nodes and a witness: pg3 votes but runs no PostgreSQL, so it needs little memory. Put this file next to
# docker-compose.yml and run:
#
#   docker compose -f docker-compose.yml -f witness.yml up -d
#
# Then set COMPOSE_FILE=docker-compose.yml:witness.yml in .env, so that later commands need no -f. If you have a
# docker-compose.override.yml, list it after docker-compose.yml in both places.
#
# docs/guides/layouts.md#a-witness describes the loss of each node, and the same setup on three hosts.

x-data: &data
  environment:
    # If one data node is gone, the other accepts writes alone. If unset, commits block until it returns.
    PGQUORUM_DEGRADE: auto

services:
  pg1: *data
  pg2: *data
  pg3:
    environment:
      PGQUORUM_DEGRADE: auto
      PGQUORUM_ROLE: witness
    mem_limit: 64m
