# Three nodes that hold the data, and `db`, the address for your applications: it always leads to the node that is primary.
#
# `pgquorum init` writes this file, the secrets in .secrets/, and .env:
#
#   docker run --rm -v "$PWD:/out" pgquorum:18 init
#   docker compose up -d
#
# docker-compose from 1.29 on does as well. If a port is already allocated, choose others in .env: PGQUORUM_PORT and so on, as below.
#
# An application of this file connects to the host `db`. With `depends_on: {db: {condition: service_healthy}}` it starts when there
# is a primary.

x-node: &node
  image: ${PGQUORUM_IMAGE:-pgquorum:18}
  environment:
    POSTGRES_PASSWORD_FILE: /run/secrets/postgres_password
    PGQUORUM_SECRET_FILE: /run/secrets/pgquorum_secret
    PGQUORUM_GATEWAY_KEY_FILE: /run/secrets/pgquorum_gateway_key
    PGQUORUM_PEERS: pg1,pg2,pg3
    # Backups: set these in the file .env (docs/backups.md).
    PGQUORUM_BACKUP: ${PGQUORUM_BACKUP:-}
    PGQUORUM_BACKUP_KEEP: ${PGQUORUM_BACKUP_KEEP:-}
    PGQUORUM_BACKUP_TRIAL: ${PGQUORUM_BACKUP_TRIAL:-}
    PGQUORUM_RESTORE: ${PGQUORUM_RESTORE:-}
    PGQUORUM_RESTORE_FROM: ${PGQUORUM_RESTORE_FROM:-}
    AWS_ACCESS_KEY_ID: ${AWS_ACCESS_KEY_ID:-}
    AWS_SECRET_ACCESS_KEY: ${AWS_SECRET_ACCESS_KEY:-}
  secrets: [pgquorum_gateway_key, pgquorum_secret, postgres_password]
  restart: unless-stopped
  stop_grace_period: 2m
  shm_size: 256m
  init: false # pgquorum has to be process 1, also if Docker is set to add one
  # Process 1 needs root for a moment, to read the secrets and to give the volume to Postgres. Nothing else is left of it.
  cap_drop: [ALL]
  cap_add: [CHOWN, DAC_READ_SEARCH, FOWNER, SETGID, SETUID]
  security_opt: ["no-new-privileges:true"]
  read_only: true # what the database writes outside its volume, an archive_command say, needs a mount of its own
  tmpfs: [/tmp, /run]
  healthcheck:
    test: ["CMD", "pgquorum", "health"]
    interval: 10s
    timeout: 5s
    start_period: 30s

services:
  # A gateway: port 5432 leads to the primary, port 5433 to a standby, for reading.
  db:
    image: ${PGQUORUM_IMAGE:-pgquorum:18}
    hostname: db # by which `pgquorum status` lists it
    command: ["pgquorum", "gateway"]
    environment:
      PGQUORUM_PEERS: pg1,pg2,pg3
      PGQUORUM_GATEWAY_KEY_FILE: /run/secrets/pgquorum_gateway_key
      PGHOST: localhost # for `docker compose exec db psql -U postgres`
    secrets: [pgquorum_gateway_key]
    ports: ["127.0.0.1:${PGQUORUM_PORT:-25430}:5432", "127.0.0.1:${PGQUORUM_READ_PORT:-25434}:5433"]
    depends_on: [pg1, pg2, pg3] # who starts an application that depends on this one gets the nodes too
    restart: unless-stopped
    # It needs root for a moment, to read the key.
    cap_drop: [ALL]
    cap_add: [DAC_READ_SEARCH, SETGID, SETUID]
    security_opt: ["no-new-privileges:true"]
    read_only: true
    tmpfs: [/var/lib/postgresql] # else the image makes an empty volume for it
    healthcheck:
      test: ["CMD", "pgquorum", "health", "--ready"]
      interval: 5s
      timeout: 5s
      start_period: 5m # the first start of the nodes may take a while

  # The nodes differ in hostname, volume and published port, and in nothing else.
  pg1:
    <<: *node
    hostname: pg1
    volumes: ["pg1:/var/lib/postgresql"]
    ports: ["127.0.0.1:${PGQUORUM_PORT1:-25431}:5432"]
  pg2:
    <<: *node
    hostname: pg2
    volumes: ["pg2:/var/lib/postgresql"]
    ports: ["127.0.0.1:${PGQUORUM_PORT2:-25432}:5432"]
  pg3:
    <<: *node
    hostname: pg3
    volumes: ["pg3:/var/lib/postgresql"]
    ports: ["127.0.0.1:${PGQUORUM_PORT3:-25433}:5432"]

volumes:
  pg1:
  pg2:
  pg3:

secrets:
  postgres_password:
    file: ${PGQUORUM_SECRETS:-./.secrets}/postgres_password
  pgquorum_secret:
    file: ${PGQUORUM_SECRETS:-./.secrets}/pgquorum_secret
  pgquorum_gateway_key:
    file: ${PGQUORUM_SECRETS:-./.secrets}/pgquorum_gateway_key
