// SPDX-License-Identifier: Apache-2.0

package health

import (
	"fmt"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/pgctl/replication/slots"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// RetainedWAL finds inactive slots that will fill the disk. It ignores the members' slots, which have a limit, and
// synchronized slots, which the primary reports.
var RetainedWAL = Check{
	Code: cluster.ProblemWALRetained, Severity: cluster.SeverityError, OnPrimary: true, OnStandby: true,
	SQL: `SELECT slot_name, (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END - restart_lsn)::bigint
	FROM pg_replication_slots s WHERE NOT active AND NOT temporary AND wal_status <> 'lost'
	AND NOT (pg_is_in_recovery() AND to_jsonb(s)->>'synced' IS NOT DISTINCT FROM 'true') ORDER BY restart_lsn`,
	Judge: func(s Server, row []string) cluster.Problem {
		slot, kept := row[0], number(row[1])
		if cluster.IsSlotName(slot) || kept < slots.RetainedWALLow || (kept < slots.RetainedWALHigh && kept <= s.FreeBytes()/10) {
			return cluster.Problem{}
		}
		return cluster.Problem{
			Summary: fmt.Sprintf("%s of WAL are retained for the inactive replication slot %s", bytesize.Format(kept), slot),
			Remedy:  "start its consumer, or SELECT pg_catalog.pg_drop_replication_slot(" + conf.QuoteLiteral(slot) + ")",
		}
	},
}
