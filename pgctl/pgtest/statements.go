// SPDX-License-Identifier: Apache-2.0

package pgtest

import (
	"fmt"

	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// PauseStateSQL is an expression that is 'paused' once replay is. Postgres 13 has no function for that.
func PauseStateSQL(major int) string {
	if major >= pgmajors.Oldest {
		return "pg_get_wal_replay_pause_state()"
	}
	return "(SELECT CASE wait_event WHEN 'RecoveryPause' THEN 'paused' ELSE 'not paused' END FROM pg_stat_activity WHERE backend_type = 'startup')"
}

// TerminateSQL terminates a backend, and returns true once it has exited. The function of Postgres 13 cannot wait.
func TerminateSQL(major, pid int) string {
	if major >= pgmajors.Oldest {
		return fmt.Sprintf("SELECT pg_terminate_backend(%d, 10000)", pid)
	}
	return fmt.Sprintf(`SET statement_timeout = '10s'; SELECT pg_terminate_backend(%d);
		DO $$ BEGIN WHILE (pg_stat_file('/proc/%[1]d', true)).isdir LOOP PERFORM pg_sleep(0.005); END LOOP; END $$;
		RESET statement_timeout; SELECT true`, pid)
}
