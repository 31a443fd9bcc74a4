// SPDX-License-Identifier: Apache-2.0

package health

import (
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// ForgottenSlot finds a logical slot on a standby that nobody reads. Mostly its consumer has made a new one on the next
// primary. It is not dropped, because a consumer may also decode on a standby. Postgres 16 has no inactive_since.
var ForgottenSlot = Check{
	Code: "slot_forgotten", Severity: cluster.SeverityWarning, OnStandby: true,
	SQL: `SELECT slot_name FROM pg_replication_slots s WHERE slot_type = 'logical' AND pg_is_in_recovery() AND NOT active AND wal_status <> 'lost'
	AND to_jsonb(s)->>'synced' IS DISTINCT FROM 'true' AND to_jsonb(s)->>'conflicting' IS DISTINCT FROM 'true'
	AND coalesce((to_jsonb(s)->>'inactive_since')::timestamptz, pg_postmaster_start_time()) < now() - interval '10 s' ORDER BY restart_lsn`,
	Judge: func(_ Server, row []string) cluster.Problem {
		return cluster.Problem{
			Summary: "the logical slot " + row[0] + " has no consumer on this standby, and retains WAL and dead catalog rows",
			Remedy:  "if it is left from this node's time as primary, run SELECT pg_catalog.pg_drop_replication_slot(" + conf.QuoteLiteral(row[0]) + ") on this node",
		}
	},
}
