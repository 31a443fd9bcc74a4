# Shaped like Immich: an image with its own entrypoint, a container name, and a directory from .env.
name: photos
services:
  database:
    image: ghcr.io/immich-app/postgres:15
    container_name: ${COMPOSE_PROJECT_NAME}_postgres
    restart: always
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
      POSTGRES_USER: ${DB_USERNAME}
      POSTGRES_DB: photos
      POSTGRES_INITDB_ARGS: --data-checksums
    volumes:
      - ${DB_DATA_LOCATION}:/var/lib/postgresql/data
  app:
    image: postgres:15
    command: sleep infinity
    environment: {PGHOST: "${COMPOSE_PROJECT_NAME}_postgres", PGUSER: $DB_USERNAME, PGPASSWORD: $DB_PASSWORD, PGDATABASE: photos}
    depends_on: [database]
