# Two nodes with the data, and a witness: pg3 votes and has no Postgres, so it takes little memory. Put this file beside
# docker-compose.yml, and start both:
#
#   docker compose -f docker-compose.yml -f witness.yml up -d
#
# Then write COMPOSE_FILE=docker-compose.yml:witness.yml into the file .env, so that later commands need no -f.
# If there is a docker-compose.override.yml, name it too, after docker-compose.yml, here and there.
#
# docs/members.md says what happens when one of them is lost, and how to do the same on three machines.

x-data: &data
  environment:
    # Go on with one copy when the other has been away for this long. Without it, commits wait until it is back.
    PGQUORUM_DEGRADE: 30s

services:
  pg1: *data
  pg2: *data
  pg3:
    environment:
      PGQUORUM_DEGRADE: 30s
      PGQUORUM_ROLE: witness
    mem_limit: 64m
