// SPDX-License-Identifier: Apache-2.0

package health

import (
	"github.com/pgquorum/pgquorum/cluster"
)

// LoginLock finds a session that holds or awaits an ACCESS EXCLUSIVE lock on a catalog that every login reads:
// pg_authid, pg_auth_members, pg_database or pg_db_role_setting. Any role can queue for one, and all logins queue
// behind it. The name of its role cannot be read meanwhile.
var LoginLock = Check{
	Code: "logins_locked", Severity: cluster.SeverityCritical, OnPrimary: true, Blocks: true,
	SQL: `SELECT pid, coalesce(host(client_addr), 'a unix socket'), relation::regclass FROM pg_lock_status() JOIN pg_stat_get_activity(NULL) USING (pid)
	WHERE database = 0 AND relation IN (1260, 1261, 1262, 2964) AND mode = 'AccessExclusiveLock' AND xact_start < now() - interval '3 s'
	ORDER BY xact_start LIMIT 1`,
	Judge: func(_ Server, row []string) cluster.Problem {
		pid, address, catalog := row[0], row[1], row[2]
		return cluster.Problem{
			Summary: "nobody can log in: a session locks " + catalog + ", or is waiting for that lock",
			Detail:  "it is process " + pid + ", from " + address,
			Remedy:  "To terminate it, run this on the primary's host: docker exec -u postgres CONTAINER sh -c 'kill " + pid + "'",
		}
	},
}
