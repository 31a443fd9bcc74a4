# Miniflux, as Debian packages it, with the kinds of files that a database's service has.
services:
  app:
    image: pgquorum-miniflux
    environment:
      DATABASE_URL: postgres://feeds:${DB_PASSWORD}@db/feeds?sslmode=disable
      LISTEN_ADDR: 0.0.0.0:8080
      RUN_MIGRATIONS: 1
      CREATE_ADMIN: 1
      ADMIN_USERNAME: admin
      ADMIN_PASSWORD: hunter2
    ports: ["8080:8080"]
    restart: unless-stopped
    depends_on:
      db: {condition: service_healthy}
  db:
    image: postgres:18
    env_file: db.env
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - feeds:/var/lib/postgresql
      - ./first start:/docker-entrypoint-initdb.d:ro
    ports: ["5432:5432"]
    restart: unless-stopped
    healthcheck:
      test: [CMD, pg_isready, -U, feeds]
      interval: 3s
      start_period: 1m
volumes:
  feeds:
