# pg_upgrade copies the data of version 15 to a second volume, so that the old data stays, as it does with pgquorum.
services:
  db:
    image: pgq-pg-upgrade
    user: postgres
    working_dir: /tmp
    volumes: ["upgraded:/var/lib/postgresql"]
    entrypoint:
      - bash
      - -ec
      - |
        old=/var/lib/postgresql/data
        initdb --no-data-checksums --no-sync >/dev/null
        pg_upgrade -b /usr/lib/postgresql/15/bin -d $$old -D "$$PGDATA" -j ${CPUS}
        cp $$old/pg_hba.conf "$$PGDATA"
        exec postgres -c listen_addresses='*'
volumes:
  upgraded:
