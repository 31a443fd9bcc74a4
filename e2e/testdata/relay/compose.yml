# A swapped service as the second of three machines has it: the gateway mounts only the sockets of db2.
x-common: &common
  image: ${RELAY_IMAGE}
  stop_signal: SIGKILL
  healthcheck: {disable: true}
x-environment: &environment
  POSTGRES_USER: shop
  POSTGRES_PASSWORD: password-of-shop
  PGQUORUM_PEERS: db1,db2,db3
  PGQUORUM_GATEWAY_KEY: ${RELAY_GATEWAY_KEY}
x-node-environment: &node-environment
  <<: *environment
  PGQUORUM_SECRET: ${RELAY_SECRET}
  PGQUORUM_SHARE_SOCKETS: "on"
  PGQUORUM_ALLOW_EPHEMERAL: "yes"
  PGQUORUM_LEASE: ${PGQUORUM_LEASE:-2s}

services:
  db:
    <<: *common
    command: [pgquorum, gateway]
    environment: {<<: *environment, PGQUORUM_GATEWAY_SOCKETS: /run/pgquorum-nodes}
    volumes: ["sockets:/run/pgquorum-nodes/db-node:ro"]
  db1:
    <<: *common
    hostname: db1
    environment: *node-environment
    volumes: ["./roles.sh:/docker-entrypoint-initdb.d/roles.sh:ro"]
  db2:
    <<: *common
    hostname: db2
    environment: *node-environment
    volumes: ["sockets:/var/run/postgresql"]
  db3:
    <<: *common
    hostname: db3
    environment: *node-environment
  app:
    <<: *common
    entrypoint: [sleep, infinity]
volumes:
  sockets:
