services:
  db:
    image: postgres:18
    environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: password-of-shop}
    volumes: ["data:/var/lib/postgresql"]
    healthcheck: {test: pg_isready -h localhost -U shop, interval: 3s, start_period: 5m}
  app:
    image: postgres:18
    command: sleep infinity
    stop_signal: SIGKILL
    environment: {PGHOST: db, PGUSER: shop, PGPASSWORD: password-of-shop}
    depends_on:
      db: {condition: service_healthy}
volumes:
  data:
