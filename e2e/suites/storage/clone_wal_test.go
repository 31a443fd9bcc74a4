// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package storage

import (
	"context"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestCloneWithoutSpaceForItsWAL: twice as much WAL is written during a clone as its volume has space for (PROTOCOL 8.5.c).
func TestCloneWithoutSpaceForItsWAL(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{Disk: 5000, Args: []string{"-c", "max_wal_size=64MB", "-c", "wal_keep_size=32MB"}})
	p := tc.PrimaryNode()
	node := tc.OtherNode(p)
	_, err := tc.SQL(tc.Ctx, p, "create table big as select repeat(md5(i::text), 30) as x from generate_series(1, 150000) as i")
	tc.Must(err)
	tc.WaitSettled("all have the table")
	tc.Eventually("the node has replayed the table, and so takes no more disk space", func(ctx context.Context) error {
		_, err := tc.SQL(ctx, node, "select from big limit 1")
		return err
	})
	fillDisk(tc, node, 800)
	// The copy of the data is held up once it has begun. pg_basebackup streams the WAL in a child process.
	held := make(chan error, 1)
	go func() {
		_, err := tc.Exec(tc.Ctx, node, `until [ -s "$(echo "$PGDATA".clone*/backup_label)" ]; do :; done; pkill -STOP -o -x pg_basebackup`)
		held <- err
	}()
	go func() { _, _ = tc.Exec(tc.Ctx, p, "pgquorum reinit "+node) }()
	tc.Must(<-held)
	for range 16 {
		_, err = tc.SQL(tc.Ctx, p, "select count(pg_logical_emit_message(false, 'test', repeat('x', 1000000))) from generate_series(1, 100)")
		tc.Must(err)
		_, err = tc.SQL(tc.Ctx, p, "checkpoint")
		tc.Must(err)
	}
	tc.Eventually("the clone has got that WAL", func(ctx context.Context) error {
		lag, err := tc.SQL(ctx, p, "select count(*) from pg_stat_replication where replay_lsn < pg_current_wal_lsn() - 50000000")
		return harness.ErrorIf(err != nil || lag != "0", "a standby lags")
	})
	// Then replay is held up, so that streaming would fill the disk.
	_, err = tc.Exec(tc.Ctx, node, "pkill -CONT -x pg_basebackup; until pgrep -f '^postgres: .*walreceiver +streaming'; do :; done; pkill -STOP -f '^postgres: .*startup'")
	tc.Must(err)
	harness.WaitLog(t, tc.ContainerOf(node), "its rest will be streamed from the primary", 1)
	harness.WaitLog(t, tc.ContainerOf(node), "streaming waits for replay", 1)
	_, err = tc.Exec(tc.Ctx, node, "pkill -CONT -f '^postgres: .*startup'")
	tc.Must(err)
	tc.WaitSettled("it has caught up")
	if log := harness.Logs(t, tc.ContainerOf(node)); strings.Count(log, "copying the data of") > 2 || strings.Contains(log, "no space for a clone") { // one is that of the bootstrap
		t.Error("the clone began again")
	}
	tc.StopAndVerify()
}
