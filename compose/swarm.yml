# Docker Swarm: `pg` runs PostgreSQL on each host with the label pgquorum=node. The gateway `db` routes applications to
# the current primary. See docs/guides/layouts.md#swarm.
#
# The names of the hosts, their addresses, and the network of the nodes. For the overlay, write [] and [pgquorum].
x-nodes: &nodes "pg1,pg2,pg3"
x-addresses: &addresses ["pg1:10.0.0.1", "pg2:10.0.0.2", "pg3:10.0.0.3"]
x-network: &network [machine]

version: "3.8"

services:
  pg:
    image: ${PGQUORUM_IMAGE:-pgquorum:18}
    hostname: "{{.Node.Hostname}}"
    networks: *network
    extra_hosts: *addresses
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/postgres_password
      PGQUORUM_SECRET_FILE: /run/secrets/pgquorum_secret
      PGQUORUM_GATEWAY_KEY_FILE: /run/secrets/pgquorum_gateway_key
      PGQUORUM_REINDEX: ${PGQUORUM_REINDEX:-}
      PGQUORUM_RAFT_PORT: ${PGQUORUM_RAFT_PORT:-}
      PGQUORUM_GATEWAY_EXPECTED: ${PGQUORUM_GATEWAY_EXPECTED:-}
      PGQUORUM_LOG_LEVEL: ${PGQUORUM_LOG_LEVEL:-}
      PGQUORUM_LOG_FORMAT: ${PGQUORUM_LOG_FORMAT:-}
      PGQUORUM_GATEWAY_HBA: ${PGQUORUM_GATEWAY_HBA:-on}
      PGQUORUM_GATEWAY_MAX_LAG: ${PGQUORUM_GATEWAY_MAX_LAG:-30s}
      PGQUORUM_GATEWAY_SPARES: ${PGQUORUM_GATEWAY_SPARES:-on}
      PGQUORUM_STANDBY_FEEDBACK: ${PGQUORUM_STANDBY_FEEDBACK:-on}
      PGQUORUM_NOTIFY: ${PGQUORUM_NOTIFY:-}
      PGQUORUM_NOTIFY_ALIVE: ${PGQUORUM_NOTIFY_ALIVE:-}
      PGQUORUM_DRAIN: ${PGQUORUM_DRAIN:-}
      PGQUORUM_PEERS: *nodes
      PGQUORUM_FOLLOW: ${PGQUORUM_FOLLOW:-}
      PGQUORUM_FOLLOW_DELAY: ${PGQUORUM_FOLLOW_DELAY:-}
      PGQUORUM_STOP_GUARD: 45s # after 60 s, Swarm starts the next task beside a stopping one
      PGQUORUM_SWARM_SERVICE: "{{.Service.Name}}"
      # Backups: Swarm takes these from the shell that runs `docker stack deploy` (docs/guides/backup.md).
      PGQUORUM_BACKUP: ${PGQUORUM_BACKUP:-}
      PGQUORUM_BACKUP_KEEP: ${PGQUORUM_BACKUP_KEEP:-}
      PGQUORUM_BACKUP_KEEP_EARLIER: ${PGQUORUM_BACKUP_KEEP_EARLIER:-}
      PGQUORUM_BACKUP_KEEP_MONTHLY: ${PGQUORUM_BACKUP_KEEP_MONTHLY:-}
      PGQUORUM_BACKUP_KEY: ${PGQUORUM_BACKUP_KEY:-}
      PGQUORUM_BACKUP_SCHEDULE: ${PGQUORUM_BACKUP_SCHEDULE:-change}
      PGQUORUM_BACKUP_TIME: ${PGQUORUM_BACKUP_TIME:-}
      PGQUORUM_BACKUP_TRIAL: ${PGQUORUM_BACKUP_TRIAL:-}
      PGQUORUM_RESTORE: ${PGQUORUM_RESTORE:-}
      PGQUORUM_RESTORE_FROM: ${PGQUORUM_RESTORE_FROM:-}
      AWS_ACCESS_KEY_ID: ${AWS_ACCESS_KEY_ID:-}
      AWS_SECRET_ACCESS_KEY: ${AWS_SECRET_ACCESS_KEY:-}
      SSL_CERT_FILE: ${SSL_CERT_FILE:-}
    secrets:
      - {source: pgquorum_gateway_key, mode: 0400}
      - {source: pgquorum_secret, mode: 0400}
      - {source: postgres_password, mode: 0400}
    volumes:
      - data:/var/lib/postgresql
      - {type: tmpfs, target: /dev/shm, tmpfs: {size: 268435456}}
      - {type: tmpfs, target: /run}
      - {type: tmpfs, target: /tmp}
    stop_grace_period: 2m # longer than PGQUORUM_STOP_GUARD and PGQUORUM_STOP_TIMEOUT together
    # PID 1 starts as root to read the secrets and chown the volume, then drops all privileges.
    cap_drop: [ALL]
    cap_add: [CHOWN, DAC_READ_SEARCH, FOWNER, SETGID, SETUID]
    read_only: true # writes outside the volume, such as by archive_command, need their own mount
    logging: {driver: json-file, options: {max-size: 20m, max-file: "5"}}
    # An update goes on to the next node when this passes. From then on, it fails only if pgquorum hangs.
    healthcheck: &rejoined
      test: ["CMD", "pgquorum", "health", "--rejoined"]
      interval: 10s
      timeout: 5s
      retries: 12
      start_period: 168h # Swarm would then kill a node that still clones or restores
    deploy:
      # Not mode: global, in which Swarm can replace a second node without waiting for the first.
      replicas: 3 # as many as x-nodes has
      endpoint_mode: dnsrr
      placement: {constraints: ["node.labels.pgquorum == node"], max_replicas_per_node: 1}
      # Without a delay, Swarm may stop the next node before it notices that this one has exited.
      update_config: {order: stop-first, parallelism: 1, delay: 5s, failure_action: rollback}
      rollback_config: {order: stop-first, parallelism: 1, delay: 5s}
      restart_policy: {condition: any, delay: 1s}

  # The gateway: port 5432 routes to the primary, port 5433 to a standby for reads. Other stacks on the network
  # `pgquorum` connect to the host `db`.
  db:
    image: ${PGQUORUM_IMAGE:-pgquorum:18}
    hostname: "db-{{.Node.Hostname}}" # its name in `pgquorum status`
    command: ["pgquorum", "gateway"]
    networks: [pgquorum]
    extra_hosts: *addresses
    environment:
      PGQUORUM_PEERS: *nodes
      PGQUORUM_GATEWAY_KEY_FILE: /run/secrets/pgquorum_gateway_key
      PGQUORUM_RAFT_PORT: ${PGQUORUM_RAFT_PORT:-}
      PGQUORUM_GATEWAY_WAIT: ${PGQUORUM_GATEWAY_WAIT:-}
      PGQUORUM_GATEWAY_TLS: ${PGQUORUM_GATEWAY_TLS:-}
      PGQUORUM_LOG_LEVEL: ${PGQUORUM_LOG_LEVEL:-}
      PGQUORUM_LOG_FORMAT: ${PGQUORUM_LOG_FORMAT:-}
      PGQUORUM_GATEWAY_HBA: ${PGQUORUM_GATEWAY_HBA:-on}
      PGQUORUM_GATEWAY_MAX_LAG: ${PGQUORUM_GATEWAY_MAX_LAG:-30s}
      PGQUORUM_GATEWAY_OUTCOMES: ${PGQUORUM_GATEWAY_OUTCOMES:-}
      PGQUORUM_GATEWAY_SPARES: ${PGQUORUM_GATEWAY_SPARES:-on}
      PGQUORUM_GATEWAY_LOGICAL_MARKERS: ${PGQUORUM_GATEWAY_LOGICAL_MARKERS:-}
    secrets: [{source: pgquorum_gateway_key, mode: 0400}]
    volumes: [{type: tmpfs, target: /var/lib/postgresql}] # prevents an anonymous volume
    # It starts as root to read the key, then drops all privileges.
    cap_drop: [ALL]
    cap_add: [DAC_READ_SEARCH, SETGID, SETUID]
    read_only: true
    logging: {driver: json-file, options: {max-size: 20m, max-file: "5"}}
    healthcheck: *rejoined
    deploy:
      replicas: 2
      endpoint_mode: dnsrr # vip drops connections that are idle for 15 minutes
      update_config: {order: start-first, parallelism: 1, failure_action: rollback}
      rollback_config: {order: start-first, parallelism: 1}
      restart_policy: {condition: any, delay: 1s}

networks:
  machine: {external: true, name: host}
  pgquorum: {name: pgquorum, driver: overlay, attachable: true}

volumes:
  data:

secrets:
  pgquorum_gateway_key: {external: true}
  pgquorum_secret: {external: true}
  postgres_password: {external: true}
