services:
  db:
    image: ${HUB}/library/postgres:18
    restart: unless-stopped
    command: -c work_mem=5MB
    environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: "${PASSWORD}"}
    volumes: ["data:/var/lib/postgresql"]
    healthcheck: {test: pg_isready -h localhost -U shop, interval: 2s, start_period: 5m}
  app:
    build: .
    restart: unless-stopped
    stop_signal: SIGKILL
    environment: {PGHOST: db, PGUSER: shop, PGPASSWORD: "${PASSWORD}"}
    volumes: ["${JOURNAL}:/journal"]
    depends_on:
      db: {condition: service_healthy}
volumes:
  data:
