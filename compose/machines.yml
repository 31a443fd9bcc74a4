# One node on each machine. `pg` holds the data. `db` is the address for the applications on the machine: it always leads to the
# primary, on whichever machine that is. docs/machines.md has the steps.
#
# `pgquorum init --hosts` writes a directory for each machine. They differ only in .env, which names the node and its gateway.
#
# The names of the nodes, and the addresses of their machines:
x-nodes: &nodes "pg1,pg2,pg3"
x-addresses: &addresses ["pg1:10.0.0.1", "pg2:10.0.0.2", "pg3:10.0.0.3"]

services:
  pg:
    image: ${PGQUORUM_IMAGE:-pgquorum:18}
    # The machine's own network: ports 5432, 7432 and 8008 of the machine, and its hostname. With published ports (`ports:`) it
    # takes more than 2 s instead of 0.7 s until a killed container is replaced: Docker hides from the others that it is gone.
    network_mode: host
    extra_hosts: *addresses
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/postgres_password
      PGQUORUM_SECRET_FILE: /run/secrets/pgquorum_secret
      PGQUORUM_GATEWAY_KEY_FILE: /run/secrets/pgquorum_gateway_key
      PGQUORUM_PEERS: *nodes
      PGQUORUM_NODE: ${PGQUORUM_NODE:-} # empty: the hostname of the machine
      # Backups: set these in the file .env (docs/backups.md).
      PGQUORUM_BACKUP: ${PGQUORUM_BACKUP:-}
      PGQUORUM_BACKUP_KEEP: ${PGQUORUM_BACKUP_KEEP:-}
      PGQUORUM_BACKUP_TRIAL: ${PGQUORUM_BACKUP_TRIAL:-}
      PGQUORUM_RESTORE: ${PGQUORUM_RESTORE:-}
      PGQUORUM_RESTORE_FROM: ${PGQUORUM_RESTORE_FROM:-}
      AWS_ACCESS_KEY_ID: ${AWS_ACCESS_KEY_ID:-}
      AWS_SECRET_ACCESS_KEY: ${AWS_SECRET_ACCESS_KEY:-}
    secrets: [pgquorum_gateway_key, pgquorum_secret, postgres_password]
    volumes: ["data:/var/lib/postgresql"]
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

  # A gateway: port 5432 leads to the primary, port 5433 to a standby, for reading.
  db:
    image: ${PGQUORUM_IMAGE:-pgquorum:18}
    hostname: ${PGQUORUM_GATEWAY_NAME:-db} # by which `pgquorum status` lists it
    command: ["pgquorum", "gateway"]
    extra_hosts: *addresses
    environment:
      PGQUORUM_PEERS: *nodes
      PGQUORUM_GATEWAY_KEY_FILE: /run/secrets/pgquorum_gateway_key
      PGHOST: localhost # for `docker compose exec db psql -U postgres`
    secrets: [pgquorum_gateway_key]
    # For programs of this machine that are in no container. Port 5432 of the machine is its own node, which may be a standby.
    ports: ["127.0.0.1:${PGQUORUM_PORT:-25430}:5432", "127.0.0.1:${PGQUORUM_READ_PORT:-25434}:5433"]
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

volumes:
  data:

secrets:
  pgquorum_gateway_key:
    file: ${PGQUORUM_SECRETS:-./.secrets}/pgquorum_gateway_key
  pgquorum_secret:
    file: ${PGQUORUM_SECRETS:-./.secrets}/pgquorum_secret
  postgres_password:
    file: ${PGQUORUM_SECRETS:-./.secrets}/postgres_password
