#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Starts PgBouncer or, with the argument setup, creates its role.
set -eu
secret="$(tr -d '\r\n' </run/secrets/pgbouncer_secret)"
if [ "${#secret}" -lt 16 ]; then
	echo "pgbouncer_secret is too short: put at least 16 random characters into .secrets/pgbouncer_secret" >&2
	exit 1
fi
password="$(printf %s "$secret" | sha256sum | cut -c 1-64)" # needs no quoting, whatever the secret is

if [ "${1:-}" = setup ]; then
	PGPASSWORD="${PGPASSWORD:-$(tr -d '\r\n' </run/secrets/postgres_password)}" PGBOUNCER_PASSWORD="$password" \
		exec psql -Xqw -h db -d postgres -v ON_ERROR_STOP=1 -f /etc/pgbouncer/setup.sql
fi

umask 077
echo "\"pgbouncer\" \"$password\"" | gosu postgres tee /tmp/users >/dev/null
gosu postgres openssl req -x509 -quiet -nodes -days 3650 -subj /CN=pgbouncer \
	-newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout /tmp/key.pem -out /tmp/cert.pem
exec pgbouncer -u postgres /etc/pgbouncer/pgbouncer.ini
