# A database that nothing but its application can reach, with a user, a port and a secret of its own.
x-hardened: &hardened
  image: postgres:18
  user: "1234:1234"
  read_only: true
  cap_drop: [ALL]
  tmpfs: [/tmp, "/run/postgresql:mode=777"]
  networks: [back]
  restart: unless-stopped
services:
  db:
    <<: *hardened
    command: -p 5544
    environment:
      POSTGRES_USER: feeds
      POSTGRES_PASSWORD_FILE: /run/secrets/password
      PGDATA: /srv/db/files
      PGPORT: 5544
    secrets: [password]
    volumes: ["./data:/srv/db"]
    ports: ["5544:5544"] # Docker ignores it on an internal network
  app:
    <<: *hardened
    entrypoint: [sleep, infinity]
    init: true
    environment: {PGHOST: db, PGPORT: 5544, PGUSER: feeds, PGPASSWORD: hunter2, PGCONNECT_TIMEOUT: 5}
networks:
  back: {internal: true}
secrets:
  password: {file: ./password.txt}
