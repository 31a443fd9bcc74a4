# A single ParadeDB server. README.md makes it highly available, and leaves this file as it is.
services:
  db:
    image: paradedb/paradedb:0.27.1-pg18
    environment:
      POSTGRES_USER: myuser
      POSTGRES_PASSWORD: change-me
      POSTGRES_DB: mydatabase
    volumes: ["data:/var/lib/postgresql"]
    # At the first start, ParadeDB tunes Postgres for this limit. Without one, each node would be tuned for the whole host.
    mem_limit: 2g
    restart: unless-stopped
    healthcheck:
      test: pg_isready -h localhost -U myuser -d mydatabase
      interval: 5s
      start_period: 5m

volumes:
  data:
