# HAProxy in front of the nodes, if you already use it; the gateway `db` does the same with less setup. Put this file
# and haproxy.cfg next to docker-compose.yml, create the secrets as described there, and run:
#
#   docker compose -f docker-compose.yml -f haproxy.yml up -d
#
# Then set COMPOSE_FILE=docker-compose.yml:haproxy.yml in .env, so that later commands need no -f. If you have a
# docker-compose.override.yml, list it after docker-compose.yml in both places.
#
# Port 5432 of `haproxy` routes to the primary, port 5433 to a standby. They are published as 25435 and 25436.

services:
  haproxy:
    image: ${HAPROXY_IMAGE:-haproxy:3.2}
    command: ["haproxy", "-W", "-db", "-f", "/etc/haproxy.cfg"] # without -W, PID 1 ignores the stop signal
    volumes: ["./haproxy.cfg:/etc/haproxy.cfg:ro"]
    ports: ["127.0.0.1:${HAPROXY_PORT:-25435}:5432", "127.0.0.1:${HAPROXY_READ_PORT:-25436}:5433"]
    restart: ${PGQUORUM_RESTART:-unless-stopped}
    logging: {driver: json-file, options: {max-size: 20m, max-file: "5"}}
    stop_signal: SIGTERM # the image's default signal waits until the last client has disconnected
    user: "65534"
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    read_only: true
