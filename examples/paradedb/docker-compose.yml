# What ParadeDB needs beyond compose/docker-compose.yml. README.md starts both files together.

x-node: &node
  image: pgquorum-paradedb
  # At the first start, ParadeDB tunes Postgres for the container's memory limit. Without one, each node would be tuned
  # for the whole host. Use the same limit on all nodes.
  mem_limit: 2g
  # environment: {POSTGRES_USER: myuser, POSTGRES_DB: mydatabase}

services:
  pg1: *node
  pg2: *node
  pg3: *node
