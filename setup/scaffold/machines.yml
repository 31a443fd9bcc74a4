# One node on each host. `pg` runs PostgreSQL. The gateway `db` routes the host's applications to the current primary,
# on whichever host that is. See docs/guides/layouts.md#machines-of-its-own.
#
# `pgquorum init --hosts` writes a directory for each host. They differ only in .env, which names the node and gateway.
#
# The names of the nodes, and the addresses of their hosts. A running cluster learns later changes by itself.
x-nodes: &nodes "pg1,pg2,pg3"
x-addresses: &addresses ["pg1:10.0.0.1", "pg2:10.0.0.2", "pg3:10.0.0.3"]

services:
  pg:
    image: ${PGQUORUM_IMAGE:-pgquorum:18}
    # Host networking: the node uses the host's name and its ports 5432, 7432 and 8008. With published ports (`ports:`),
    # failover after a killed container takes over 2 s instead of 0.7 s: Docker hides its death from the peers.
    network_mode: host
    extra_hosts: *addresses
    # env_file: .env # passes every variable there to the node
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/postgres_password
      PGQUORUM_SECRET_FILE: /run/secrets/pgquorum_secret
      PGQUORUM_GATEWAY_KEY_FILE: /run/secrets/pgquorum_gateway_key
      PGQUORUM_REINDEX: ${PGQUORUM_REINDEX:-}
      PGQUORUM_RAFT_PORT: ${PGQUORUM_RAFT_PORT:-}
      PGQUORUM_LOG_LEVEL: ${PGQUORUM_LOG_LEVEL:-}
      PGQUORUM_LOG_FORMAT: ${PGQUORUM_LOG_FORMAT:-}
      PGQUORUM_GATEWAY_EXPECTED: ${PGQUORUM_GATEWAY_EXPECTED:-}
      PGQUORUM_GATEWAY_HBA: ${PGQUORUM_GATEWAY_HBA:-}
      PGQUORUM_NOTIFY: ${PGQUORUM_NOTIFY:-}
      PGQUORUM_NOTIFY_ALIVE: ${PGQUORUM_NOTIFY_ALIVE:-}
      PGQUORUM_DRAIN: ${PGQUORUM_DRAIN:-}
      PGQUORUM_PEERS: *nodes
      PGQUORUM_FOLLOW: ${PGQUORUM_FOLLOW:-}
      PGQUORUM_FOLLOW_DELAY: ${PGQUORUM_FOLLOW_DELAY:-}
      PGQUORUM_NODE: ${PGQUORUM_NODE:-} # empty: the host's name
      # Backups: set these in the file .env (docs/guides/backup.md).
      PGQUORUM_BACKUP: ${PGQUORUM_BACKUP:-}
      PGQUORUM_BACKUP_KEEP: ${PGQUORUM_BACKUP_KEEP:-}
      PGQUORUM_BACKUP_KEEP_EARLIER: ${PGQUORUM_BACKUP_KEEP_EARLIER:-}
      PGQUORUM_BACKUP_KEEP_MONTHLY: ${PGQUORUM_BACKUP_KEEP_MONTHLY:-}
      PGQUORUM_BACKUP_KEY: ${PGQUORUM_BACKUP_KEY:-}
      PGQUORUM_BACKUP_SCHEDULE: ${PGQUORUM_BACKUP_SCHEDULE:-}
      PGQUORUM_BACKUP_TIME: ${PGQUORUM_BACKUP_TIME:-}
      PGQUORUM_BACKUP_TRIAL: ${PGQUORUM_BACKUP_TRIAL:-}
      PGQUORUM_RESTORE: ${PGQUORUM_RESTORE:-}
      PGQUORUM_RESTORE_FROM: ${PGQUORUM_RESTORE_FROM:-}
      AWS_ACCESS_KEY_ID: ${AWS_ACCESS_KEY_ID:-}
      AWS_SECRET_ACCESS_KEY: ${AWS_SECRET_ACCESS_KEY:-}
      SSL_CERT_FILE: ${SSL_CERT_FILE:-}
      # These are for Compose alone, so the node does not get them from .env.
      PGQUORUM_IMAGE: ""
      PGQUORUM_SECRETS: ""
      PGQUORUM_RESTART: ""
      PGQUORUM_PORT: ""
      PGQUORUM_READ_PORT: ""
      PGQUORUM_GATEWAY_NAME: ""
    secrets: [pgquorum_gateway_key, pgquorum_secret, postgres_password]
    volumes: ["data:/var/lib/postgresql"]
    restart: ${PGQUORUM_RESTART:-unless-stopped}
    logging: {driver: json-file, options: {max-size: 20m, max-file: "5"}}
    stop_grace_period: 2m
    shm_size: 256m
    init: false # pgquorum must be PID 1, even if the daemon adds an init by default
    # PID 1 starts as root to read the secrets and chown the volume, then drops all privileges.
    cap_drop: [ALL]
    cap_add: [CHOWN, DAC_READ_SEARCH, FOWNER, SETGID, SETUID]
    security_opt: ["no-new-privileges:true"]
    read_only: true # writes outside the volume, such as by archive_command, need their own mount
    tmpfs: [/tmp, /run]
    healthcheck:
      test: ["CMD", "pgquorum", "health"]
      interval: 30s # each check starts a process, which costs more than the idle node
      retries: 2
      timeout: 5s
      start_period: 30s

  # The gateway: port 5432 routes to the primary, port 5433 to a standby for reads.
  db:
    image: ${PGQUORUM_IMAGE:-pgquorum:18}
    hostname: ${PGQUORUM_GATEWAY_NAME:-db} # its name in `pgquorum status`
    command: ["pgquorum", "gateway"]
    extra_hosts: *addresses
    environment:
      PGQUORUM_PEERS: *nodes
      PGQUORUM_GATEWAY_KEY_FILE: /run/secrets/pgquorum_gateway_key
      PGQUORUM_GATEWAY_HBA: ${PGQUORUM_GATEWAY_HBA:-}
      PGQUORUM_GATEWAY_MAX_LAG: ${PGQUORUM_GATEWAY_MAX_LAG:-}
      PGQUORUM_GATEWAY_OUTCOMES: ${PGQUORUM_GATEWAY_OUTCOMES:-}
      PGQUORUM_GATEWAY_SPARES: ${PGQUORUM_GATEWAY_SPARES:-}
      PGQUORUM_GATEWAY_LOGICAL_MARKERS: ${PGQUORUM_GATEWAY_LOGICAL_MARKERS:-}
      PGQUORUM_GATEWAY_TLS: ${PGQUORUM_GATEWAY_TLS:-}
      PGQUORUM_GATEWAY_WAIT: ${PGQUORUM_GATEWAY_WAIT:-}
      PGQUORUM_RAFT_PORT: ${PGQUORUM_RAFT_PORT:-}
      PGQUORUM_LOG_LEVEL: ${PGQUORUM_LOG_LEVEL:-}
      PGQUORUM_LOG_FORMAT: ${PGQUORUM_LOG_FORMAT:-}
      PGHOST: localhost # for `docker compose exec db psql -U postgres`
    secrets: [pgquorum_gateway_key]
    # For clients on this host outside Docker. The host's port 5432 is its own node, which may be a standby.
    ports: ["127.0.0.1:${PGQUORUM_PORT:-25430}:5432", "127.0.0.1:${PGQUORUM_READ_PORT:-25434}:5433"]
    restart: ${PGQUORUM_RESTART:-unless-stopped}
    logging: {driver: json-file, options: {max-size: 20m, max-file: "5"}}
    # It starts as root to read the key, then drops all privileges.
    cap_drop: [ALL]
    cap_add: [DAC_READ_SEARCH, SETGID, SETUID]
    security_opt: ["no-new-privileges:true"]
    read_only: true
    volumes: ["gateway:/var/lib/postgresql"] # the last known addresses of the nodes
    healthcheck:
      test: ["CMD", "pgquorum", "health", "--ready"]
      interval: 10s
      timeout: 5s
      start_period: 5m # the first start of the nodes may take a while

volumes:
  data:
  gateway:

secrets:
  pgquorum_gateway_key:
    file: ${PGQUORUM_SECRETS:-./.secrets}/pgquorum_gateway_key
  pgquorum_secret:
    file: ${PGQUORUM_SECRETS:-./.secrets}/pgquorum_secret
  postgres_password:
    file: ${PGQUORUM_SECRETS:-./.secrets}/postgres_password
