# Shaped like Mastodon: a host directory, and trust on an internal network. The server also has a fixed address.
services:
  db:
    image: postgres:15
    restart: always
    shm_size: 256mb
    environment: ["POSTGRES_HOST_AUTH_METHOD=trust"]
    volumes: ["./pgdata:/var/lib/postgresql/data"]
    networks:
      inside: {ipv4_address: "${SUBNET:-10.213.0}.2"}
    healthcheck: {test: [CMD, pg_isready, -U, postgres]}
  app:
    image: postgres:15
    command: sleep infinity
    environment: {PGHOST: "${SUBNET:-10.213.0}.2", PGUSER: postgres}
    networks: [inside, outside]
    depends_on: [db]
networks:
  outside:
  inside:
    internal: true
    ipam:
      config: [{subnet: "${SUBNET:-10.213.0}.0/24"}]
