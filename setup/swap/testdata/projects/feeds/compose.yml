# Miniflux, as Debian packages it.
services:
  app:
    image: pgquorum-miniflux
    environment:
      - PGHOST=db
      - PGUSER=feeds
      - PGPASSWORD=hunter2
      - DATABASE_URL=postgres://feeds:hunter2@db/feeds?sslmode=disable
      - LISTEN_ADDR=0.0.0.0:8080
      - RUN_MIGRATIONS=1
      - CREATE_ADMIN=1
      - ADMIN_USERNAME=admin
      - ADMIN_PASSWORD=hunter2
    depends_on:
      db: {condition: service_healthy}
  db:
    image: postgres:15
    environment:
      - POSTGRES_USER=feeds
      - POSTGRES_PASSWORD=hunter2
    volumes:
      - feeds:/var/lib/postgresql/data
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, feeds]
      interval: 2s
      start_period: 1m
volumes:
  feeds:
