# Shaped like Nextcloud: env_file, and Alpine's UID. It also has a build, mounted configuration and an override file.
services:
  db:
    build: ./db
    env_file: db.env
    volumes:
      - db:/var/lib/postgresql/data/:Z
      - ./postgresql.conf:/etc/postgresql.conf:ro
    labels: [dump.schedule=nightly]
    networks:
      default: {aliases: [sql.internal]}
      reports:
  app:
    image: postgres:15
    command: sleep infinity
    environment: {PGHOST: sql.internal, PGUSER: cloud, PGPASSWORD: hunter2}
    depends_on: [db]
networks:
  reports:
volumes:
  db:
