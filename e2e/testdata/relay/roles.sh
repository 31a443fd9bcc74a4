#!/bin/sh
# Each role logs in by another rule.
psql -U shop -c "create user postgres; create user looped; create user guarded password 'secret'"
cat >"$PGDATA/pg_hba.conf" <<RULES
local all shop trust
local all guarded scram-sha-256
local all all peer
host all looped 127.0.0.1/32 trust
host all looped ::1/128 trust
host all all all scram-sha-256
RULES
