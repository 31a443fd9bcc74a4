# Shaped like Synapse and Gitea, after hardening: anchors, a user, a secret file, long forms and another port.
x-hardened: &hardened
  image: postgres:15
  user: "1234:1234"
  init: true
  read_only: true
  cap_drop: [ALL]
  tmpfs: [/tmp, "/run/postgresql:mode=777"]
x-client: &client
  PGUSER: chat
  PGPORT: 5544
services:
  chat_db:
    <<: *hardened
    command: >
      -p 5544
      -c work_mem=${WORK_MEM:-9MB}
    environment:
      <<: *client
      POSTGRES_USER: chat
      POSTGRES_PASSWORD_FILE: /run/secrets/password
      POSTGRES_INITDB_ARGS: --encoding=UTF-8 --lc-collate=C --lc-ctype=C
      PGDATA: /srv/db/files
    secrets: [password]
    volumes:
      - {type: bind, source: ./schemas, target: /srv/db}
  app:
    <<: *hardened
    command: [sleep, infinity]
    environment: {<<: *client, PGHOST: chat_db, PGPASSWORD: hunter2}
secrets:
  password: {file: ./password.txt}
