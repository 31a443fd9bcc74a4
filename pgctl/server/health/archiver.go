// SPDX-License-Identifier: Apache-2.0

package health

import (
	"fmt"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/pgctl/replication/slots"
)

// Archiver finds an archive_command that makes no progress, and so will fill the disk.
var Archiver = Check{
	Code: "archive_command_failing", Severity: cluster.SeverityError, OnPrimary: true,
	SQL: `SELECT count(*) * pg_size_bytes(current_setting('wal_segment_size')) FROM pg_ls_archive_statusdir(), pg_stat_archiver
	WHERE name LIKE '%.ready' AND NOT pg_is_in_recovery() AND current_setting('archive_mode') <> 'off' AND coalesce(last_archived_time, '-infinity') < now() - interval '30 s'
	HAVING min(modification) < now() - interval '30 s'`,
	Judge: func(_ Server, row []string) cluster.Problem {
		waiting := number(row[0])
		if waiting < slots.RetainedWALLow {
			return cluster.Problem{}
		}
		return cluster.Problem{
			Summary: fmt.Sprintf("%s of WAL are waiting to be archived", bytesize.Format(waiting)),
			Remedy:  "fix archive_command, or set it to /bin/true if no archive is needed",
		}
	},
}
