# Shaped like n8n and Authentik: its own superuser, PGDATA, an init script, links and service_healthy.
services:
  postgres:
    image: postgres:15
    restart: always
    environment:
      - POSTGRES_USER
      - POSTGRES_PASSWORD=${POSTGRES_PASSWORD:?choose one}
      - POSTGRES_DB=${POSTGRES_DB:-flows}
      - PGDATA=/var/lib/postgresql/data
    volumes:
      - storage:/var/lib/postgresql/data
      - ./roles.sql:/docker-entrypoint-initdb.d/roles.sql
    healthcheck:
      test: ["CMD-SHELL", "pg_isready -h localhost -U ${POSTGRES_USER} -d $$POSTGRES_DB"]
      interval: 1s
      retries: 60
  app:
    image: postgres:15
    command: sleep infinity
    environment: [PGHOST=store, PGUSER=worker, PGPASSWORD=worker, PGDATABASE=flows]
    links: ["postgres:store"]
    depends_on:
      postgres: {condition: service_healthy}
volumes:
  storage:
