# Five nodes instead of three: the cluster tolerates the loss of any two. Put this file next to docker-compose.yml and
# .env, and run:
#
#   docker compose -f docker-compose.yml -f five.yml up -d
#
# Then set COMPOSE_FILE=docker-compose.yml:five.yml in .env, so that later commands need no -f. If you have a
# docker-compose.override.yml, list it after docker-compose.yml in both places.

x-peers: &peers
  environment:
    PGQUORUM_PEERS: pg1,pg2,pg3,pg4,pg5

x-node: &node # as in docker-compose.yml: make your changes in both
  image: ${PGQUORUM_IMAGE:-pgquorum:18}
  env_file: .env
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
    PGQUORUM_PEERS: pg1,pg2,pg3,pg4,pg5
    PGQUORUM_FOLLOW: ${PGQUORUM_FOLLOW:-}
    PGQUORUM_FOLLOW_DELAY: ${PGQUORUM_FOLLOW_DELAY:-}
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
    PGQUORUM_PORT1: ""
    PGQUORUM_PORT2: ""
    PGQUORUM_PORT3: ""
  secrets: [pgquorum_gateway_key, pgquorum_secret, postgres_password]
  restart: ${PGQUORUM_RESTART:-unless-stopped}
  logging: {driver: json-file, options: {max-size: 20m, max-file: "5"}}
  stop_grace_period: 2m
  shm_size: 256m
  init: false # pgquorum must be PID 1, even if the daemon adds an init by default
  cap_drop: [ALL]
  cap_add: [CHOWN, DAC_READ_SEARCH, FOWNER, SETGID, SETUID]
  security_opt: ["no-new-privileges:true"]
  read_only: true
  tmpfs: [/tmp, /run]
  healthcheck:
    test: ["CMD", "pgquorum", "health"]
    interval: 30s # each check starts a process, which costs more than the idle node
    retries: 2
    timeout: 5s
    start_period: 30s

services:
  db:
    <<: *peers
    depends_on: [pg1, pg2, pg3, pg4, pg5]
  pg1: *peers
  pg2: *peers
  pg3: *peers
  pg4:
    <<: *node
    hostname: pg4
    volumes: ["pg4:/var/lib/postgresql"]
  pg5:
    <<: *node
    hostname: pg5
    volumes: ["pg5:/var/lib/postgresql"]

volumes:
  pg4:
  pg5:
