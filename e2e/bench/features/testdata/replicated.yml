# Three plain servers with quorum commit, and an idle container where a cluster has its gateway.
x-standby: &standby
  image: postgres:18
  shm_size: 256m
  environment: {PGPASSWORD: password-of-bench}
  entrypoint:
    - bash
    - -ec
    - |
      if [ ! -e "$$PGDATA/standby.signal" ]; then
        rm -rf "$$PGDATA"
        until pg_isready -q -h db; do sleep 0.05; done
        gosu postgres pg_basebackup -D "$$PGDATA" -R -c fast --no-manifest -d 'host=db sslmode=require'
      fi
      exec docker-entrypoint.sh postgres -c cluster_name=standby -c wal_retrieve_retry_interval=100ms
services:
  db:
    command: [postgres, -c, "synchronous_standby_names=ANY 1 (standby)", -c, wal_keep_size=512MB]
  db2: {<<: *standby, volumes: ["db2:/var/lib/postgresql"]}
  db3: {<<: *standby, volumes: ["db3:/var/lib/postgresql"]}
  idle: {image: postgres:18, entrypoint: [sleep, infinity], stop_signal: SIGKILL, tmpfs: [/var/lib/postgresql]}
volumes:
  db2:
  db3:
