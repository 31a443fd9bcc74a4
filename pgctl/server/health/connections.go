// SPDX-License-Identifier: Apache-2.0

package health

import (
	"fmt"

	"github.com/pgquorum/pgquorum/cluster"
)

// Connections finds that ordinary roles have no connection left, and the client that holds most.
var Connections = Check{
	Code: cluster.ProblemConnections, Severity: cluster.SeverityCritical, OnPrimary: true,
	SQL: `SELECT sum(count(*)) OVER (), most, usename, coalesce(host(client_addr), 'a unix socket'), count(*), count(*) FILTER (WHERE state LIKE 'idle%'),
	application_name, format('usename = %L AND application_name = %L', usename, application_name), current_setting('max_connections')
	FROM pg_stat_activity, (SELECT current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
		- coalesce(current_setting('reserved_connections', true), '0')::int AS most) x
	WHERE backend_type = 'client backend' GROUP BY most, usename, client_addr, application_name ORDER BY count(*) DESC LIMIT 1`,
	Judge: func(_ Server, row []string) cluster.Problem {
		taken, ordinary, limit := number(row[0]), number(row[1]), number(row[8])
		role, address, held, idle, application, filter := row[2], row[3], row[4], row[5], row[6], row[7]
		if taken < ordinary {
			return cluster.Problem{}
		}
		p := cluster.Problem{
			Summary: fmt.Sprintf("all %d connections that max_connections leaves to ordinary users are taken", ordinary),
			Detail:  fmt.Sprintf("most connections, %s, are those of %s from %s with application_name %q, and %s of them are idle", held, role, address, application, idle),
		}
		switch {
		case role == "":
			p.Detail = fmt.Sprintf("most connections, %s, come from %s and have not logged in", held, address)
			p.Remedy = "If they are not those of your applications, close the port to them"
		case taken >= limit:
			p.Remedy = "Superusers have also taken the reserved connections, so no client can connect. Restart their application, with a smaller pool and a role that is not a superuser"
		default:
			p.Detail += fmt.Sprintf(". To see them: SELECT pid, client_addr, state, state_change, query FROM pg_stat_activity WHERE %s; "+
				"to terminate the idle ones: SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE %[1]s AND state LIKE 'idle%%'", filter)
			p.Remedy = "give the application's pool a limit. `pgquorum psql` can still connect"
		}
		return p
	},
}
