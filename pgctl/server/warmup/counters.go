// SPDX-License-Identifier: Apache-2.0

package warmup

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"
)

// Autovacuum chooses tables by their counts of dead rows, which are not replicated. A promoted standby starts from
// zero, and would leave a bloated table alone until enough rows had died again. ANALYZE estimates the counts afresh,
// so it is run on each larger table. Like autovacuum, it is throttled, and gives way to sessions that wait for its
// lock.

// Counters are autovacuum's counts of live and dead rows. A standby keeps none, and a crash resets them.
type Counters struct{ Query Query }

// uncountedSQL takes no lock on the tables. Those under 1 MB soon reach autovacuum's threshold anyway.
const uncountedSQL = `SELECT oid::regclass FROM pg_class c
	WHERE relkind IN ('r', 'm') AND relpersistence = 'p' AND oid <> 'pg_statistic'::regclass
	AND current_setting('autovacuum')::bool AND current_setting('track_counts')::bool
	AND coalesce((SELECT option_value::bool FROM pg_options_to_table(reloptions) WHERE option_name = 'autovacuum_enabled'), true)
	AND coalesce(greatest(pg_stat_get_last_analyze_time(oid), pg_stat_get_last_autoanalyze_time(oid)) < to_timestamp(%d / 1000.0), true)
	AND (pg_stat_file(pg_relation_filepath(oid), true)).size >= 1 << 20
	ORDER BY relpages`

const (
	analyzer = "'pgquorum_analyze'"

	// The delay is autovacuum's default.
	analyzeSQL = "SET application_name = " + analyzer + "; SET vacuum_cost_delay = 2; ANALYZE (SKIP_LOCKED) "

	yieldSQL = `SELECT pg_cancel_backend(a.pid) FROM pg_stat_activity a WHERE application_name = ` + analyzer + ` AND usename = current_user
		AND EXISTS (SELECT FROM pg_stat_activity w WHERE CASE WHEN wait_event_type = 'Lock' THEN a.pid = ANY (pg_blocking_pids(w.pid)) END)`
	yieldInterval = time.Second // as deadlock_timeout, after which autovacuum yields
)

// Rebuild analyzes the tables that have not been analyzed since a time, one by one, and returns how many it has done. An
// error says that some are left.
func (c Counters) Rebuild(ctx context.Context, since time.Time) (done int, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var yielding sync.WaitGroup
	defer yielding.Wait()
	defer cancel()
	yielding.Go(func() { c.yieldLocks(ctx) })
	databases, err := c.Query(ctx, "", databasesSQL)
	for _, db := range databases {
		n, errDatabase := c.rebuildIn(ctx, db[0], fmt.Sprintf(uncountedSQL, since.UnixMilli()))
		done += n
		if errDatabase != nil && err == nil {
			err = fmt.Errorf("database %s: %w", db[0], errDatabase)
		}
	}
	return done, err
}

func (c Counters) rebuildIn(ctx context.Context, database, uncounted string) (done int, failed error) {
	tables, err := c.Query(ctx, database, uncounted)
	if len(tables) == 0 {
		return 0, err
	}
	for i := 0; i < len(tables) && ctx.Err() == nil; i++ {
		_, err := c.Query(ctx, database, analyzeSQL+tables[i][0])
		failed = cmp.Or(failed, err)
	}
	left, err := c.Query(ctx, database, uncounted)
	if err != nil {
		return 0, err
	}
	if len(left) > 0 {
		err = cmp.Or(failed, fmt.Errorf("%s was locked", left[0][0]))
	}
	return max(0, len(tables)-len(left)), err
}

// yieldLocks cancels an ANALYZE that another session waits for. All clients of the table might queue behind that one.
func (c Counters) yieldLocks(ctx context.Context) {
	for tick := time.Tick(yieldInterval); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
			_, _ = c.Query(ctx, "", yieldSQL) // the next tick tries again
		}
	}
}
