// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"fmt"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// clientCommands are shell commands with PostgreSQL's client programs, and their expected output. $db connects to a
// gateway.
var clientCommands = []struct{ name, line, want string }{
	{"in the clear", `psql "$db sslmode=disable" -c "$tls"`, "f"},
	{"TLS if there is some", `psql "$db sslmode=prefer" -c "$tls"`, "t"},
	{"a verified server", `psql "$db sslmode=verify-full sslrootcert=/tmp/ca.pem channel_binding=require" -c "$tls"`, "t"},
	{"TLS from the first byte", `psql "$db sslmode=require sslnegotiation=direct" -c "$tls"`, "t"},
	{"protocol 3.2", `psql "$db min_protocol_version=3.2" -c "select 1"`, "1"},
	{"a pipeline", `printf '%s\n' '\startpipeline' 'select $1 \bind 1 \sendpipeline' 'select $1 \bind 2 \sendpipeline' '\syncpipeline' '\getresults' '\endpipeline' | psql "$db"`, "1\n2"},
	{"named statements", `printf '%s\n' 'select $1 + 1 \parse up' '\bind_named up 1 \g' '\close_prepared up' | psql "$db"`, "2"},
	{"COPY both ways", `psql "$db" -c "create table copied (n int, t text)" && seq 100000 | sed 's/$/\tsome text/' | psql "$db" -c "copy copied from stdin" && ` +
		`psql "$db" -c "copy copied to stdout" | md5sum && seq 100000 | sed 's/$/\tsome text/' | md5sum`, ""},
	{"COPY that the client ends with an error", `echo x | psql "$db" -c "copy copied from stdin" 2>&1 | grep -o 'invalid input syntax' || true`, "invalid input syntax"},
	{"a row of 100 MB", `psql "$db" -c "select repeat('x', 100000000)" | wc -c`, "100000001"},
	{"a notification", `psql "$db" -c "listen l" -c "notify l, 'hello'" | grep -o 'payload "hello"'`, `payload "hello"`},
	{"pg_dump", `pg_dump -d "$db" -t copied --data-only | grep -c 'some text'`, "100000"},
	{"pgbench", `pgbench -d "$db" -i -q -s 1 2>/dev/null >&2; for m in simple extended prepared; do pgbench -d "$db" -n -M $m -c 4 -t 50 2>&1 | grep -c 'number of failed transactions: 0 '; done`, "1\n1\n1"},
	{"an error goes on", `printf '%s\n' 'select 1/0;' 'select 2;' | psql "$db" 2>/dev/null`, "2"},
}

// checkClientPrograms runs clientCommands through the gateway named db.
func checkClientPrograms(tc *harness.Cluster) {
	tc.T.Helper()
	for _, c := range clientCommands {
		got, err := tc.Exec(tc.Ctx, "pg1", fmt.Sprintf(`export PGPASSWORD="$(cat /run/secrets/postgres_password)"; db="host=db user=postgres dbname=postgres"
tls="select ssl from pg_stat_ssl where pid = pg_backend_pid()"; psql() { command psql -XAtq "$@"; }; pgquorum ca >/tmp/ca.pem; set -o pipefail
%s`, c.line))
		switch sums := strings.Fields(got); {
		case err != nil:
			tc.T.Errorf("%s: %v", c.name, err)
		case c.want == "" && len(sums) == 4 && sums[0] != sums[2], c.want != "" && got != c.want, got == "":
			tc.T.Errorf("%s: it prints %q, want %q", c.name, got, c.want)
		}
	}
}
