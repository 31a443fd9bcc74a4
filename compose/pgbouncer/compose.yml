# PgBouncer in transaction mode, in front of the gateway `db`. See docs/guides/layouts.md#add-pgbouncer.

x-pgbouncer: &pgbouncer
  build:
    context: ./pgbouncer
    args: {BASE: "${PGBOUNCER_BASE:-docker.io/library/postgres:18}"}
  entrypoint: ["sh", "/etc/pgbouncer/entrypoint.sh"]
  volumes: ["./pgbouncer:/etc/pgbouncer:ro"]
  # It starts as root to read the secret, then drops all privileges.
  cap_drop: [ALL]
  cap_add: [DAC_READ_SEARCH, SETGID, SETUID]
  security_opt: ["no-new-privileges:true"]
  read_only: true
  tmpfs: [/tmp, /var/lib/postgresql] # the second prevents an anonymous volume

services:
  pgbouncer:
    <<: *pgbouncer
    secrets: [pgbouncer_secret]
    ports: ["127.0.0.1:${PGBOUNCER_PORT:-25437}:5432"]
    restart: ${PGQUORUM_RESTART:-unless-stopped}
    logging: {driver: json-file, options: {max-size: 20m, max-file: "5"}}
    stop_signal: SIGINT # waits for open transactions, but not for idle clients
    ulimits: {nofile: 4096} # one for each client and each session

  # Creates the role with which PgBouncer looks up passwords. It runs only when you name it.
  pgbouncer-setup:
    <<: *pgbouncer
    profiles: [pgbouncer-setup]
    command: [setup]
    environment:
      PGUSER: ${POSTGRES_USER:-postgres}
    secrets: [pgbouncer_secret, postgres_password]

secrets:
  pgbouncer_secret:
    file: ${PGQUORUM_SECRETS:-./.secrets}/pgbouncer_secret
