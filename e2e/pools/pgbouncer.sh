#!/bin/sh
# PgBouncer in session mode, with TLS on both sides, in front of pg1.
set -e
cd /tmp
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj /CN=pgbouncer -keyout key.pem -out cert.pem 2>/dev/null
printf '"postgres" "%s"\n' "$PASSWORD" >users
cat >pgbouncer.ini <<END
[databases]
* = host=pg1
[pgbouncer]
listen_addr = *
listen_port = 5432
pool_mode = session
default_pool_size = 1100
max_client_conn = 1100
auth_type = scram-sha-256
auth_file = /tmp/users
client_tls_sslmode = require
client_tls_key_file = /tmp/key.pem
client_tls_cert_file = /tmp/cert.pem
server_tls_sslmode = require
log_connections = 0
log_disconnections = 0
END
chown nobody key.pem users
exec pgbouncer -u nobody pgbouncer.ini
