# pgBackRest archives the server, at its fastest settings with compression and encryption.
# If backups/order exists, the container first restores with the options in that file.
services:
  db:
    image: pgq-pgbackrest
    user: postgres
    volumes: ["./backups:/backups"]
    environment:
      PGBACKREST_STANZA: db
      PGBACKREST_PG1_PATH: /var/lib/postgresql/18/docker
      PGBACKREST_REPO1_PATH: /backups/db
      PGBACKREST_REPO1_BUNDLE: "y"
      PGBACKREST_REPO1_CIPHER_TYPE: aes-256-cbc
      PGBACKREST_REPO1_CIPHER_PASS: key-of-bench
      PGBACKREST_COMPRESS_TYPE: zst
      PGBACKREST_COMPRESS_LEVEL: "1"
      PGBACKREST_PROCESS_MAX: "${CPUS}"
      PGBACKREST_START_FAST: "y"
      PGBACKREST_EXPIRE_AUTO: "n"
      PGBACKREST_LOG_LEVEL_FILE: "off"
    entrypoint:
      - bash
      - -ec
      - |
        if [ -e /backups/order ]; then
          mkdir -p -m 700 "$$PGDATA"
          pgbackrest restore $$(cat /backups/order)
          rm -f /backups/order
        fi
        exec postgres -c archive_mode=on -c archive_command='pgbackrest archive-push %p'
