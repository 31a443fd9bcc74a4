# Docker Swarm: `pg` runs on each machine that has the label pgquorum=node, and holds the data. `db` is the address for applications:
# it always leads to the node that is primary. docs/swarm.md has the steps.
#
# Edit the next two lines, and nothing else: the hostnames of the machines, and their addresses.
x-nodes: &nodes "pg1,pg2,pg3"
x-addresses: &addresses ["pg1:10.0.0.1", "pg2:10.0.0.2", "pg3:10.0.0.3"]

version: "3.8"

services:
  pg:
    image: ${PGQUORUM_IMAGE:-pgquorum:18}
    # The machine's own network, and not an overlay: there, Swarm takes a task's name away before it stops the task, and new clients
    # would be locked out of a primary that still works.
    networks: [machine]
    extra_hosts: *addresses
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/postgres_password
      PGQUORUM_SECRET_FILE: /run/secrets/pgquorum_secret
      PGQUORUM_GATEWAY_KEY_FILE: /run/secrets/pgquorum_gateway_key
      PGQUORUM_PEERS: *nodes
      PGQUORUM_STOP_GUARD: 90s # an update goes on when this node has come back: Swarm does not look
      # Backups: Swarm takes these from the shell that runs `docker stack deploy` (docs/backups.md).
      PGQUORUM_BACKUP: ${PGQUORUM_BACKUP:-}
      PGQUORUM_BACKUP_KEEP: ${PGQUORUM_BACKUP_KEEP:-}
      PGQUORUM_BACKUP_TRIAL: ${PGQUORUM_BACKUP_TRIAL:-}
      PGQUORUM_RESTORE: ${PGQUORUM_RESTORE:-}
      PGQUORUM_RESTORE_FROM: ${PGQUORUM_RESTORE_FROM:-}
      AWS_ACCESS_KEY_ID: ${AWS_ACCESS_KEY_ID:-}
      AWS_SECRET_ACCESS_KEY: ${AWS_SECRET_ACCESS_KEY:-}
    secrets:
      - {source: pgquorum_gateway_key, mode: 0400}
      - {source: pgquorum_secret, mode: 0400}
      - {source: postgres_password, mode: 0400}
    volumes:
      - data:/var/lib/postgresql
      - {type: tmpfs, target: /dev/shm, tmpfs: {size: 268435456}}
      - {type: tmpfs, target: /run}
      - {type: tmpfs, target: /tmp}
    stop_grace_period: 2m # longer than PGQUORUM_STOP_GUARD and PGQUORUM_STOP_TIMEOUT together
    # Process 1 needs root for a moment, to read the secrets and to give the volume to Postgres. Nothing else is left of it.
    cap_drop: [ALL]
    cap_add: [CHOWN, DAC_READ_SEARCH, FOWNER, SETGID, SETUID]
    read_only: true # what the database writes outside its volume, an archive_command say, needs a mount of its own
    deploy:
      mode: global
      endpoint_mode: dnsrr
      placement: {constraints: ["node.labels.pgquorum == node"]}
      update_config: {order: stop-first, parallelism: 1, failure_action: pause}
      restart_policy: {condition: any, delay: 1s}

  # A gateway: port 5432 leads to the primary, port 5433 to a standby, for reading. Other stacks connect to the host `db` when they
  # have the network `pgquorum`.
  db:
    image: ${PGQUORUM_IMAGE:-pgquorum:18}
    hostname: "db-{{.Node.Hostname}}" # by which `pgquorum status` lists it
    command: ["pgquorum", "gateway"]
    networks: [pgquorum]
    extra_hosts: *addresses
    environment:
      PGQUORUM_PEERS: *nodes
      PGQUORUM_GATEWAY_KEY_FILE: /run/secrets/pgquorum_gateway_key
    secrets: [{source: pgquorum_gateway_key, mode: 0400}]
    volumes: [{type: tmpfs, target: /var/lib/postgresql}] # else the image makes an empty volume for it
    # It needs root for a moment, to read the key.
    cap_drop: [ALL]
    cap_add: [DAC_READ_SEARCH, SETGID, SETUID]
    read_only: true
    deploy:
      replicas: 2
      endpoint_mode: dnsrr # the other one, vip, forgets connections that are silent for 15 minutes
      update_config: {order: start-first, parallelism: 1}
      restart_policy: {condition: any, delay: 1s}

networks:
  machine: {external: true, name: host}
  pgquorum: {name: pgquorum, driver: overlay, attachable: true}

volumes:
  data:

secrets:
  pgquorum_gateway_key: {external: true}
  pgquorum_secret: {external: true}
  postgres_password: {external: true}
