// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"strings"
	"testing"
	"time"
)

// TestCloneWithoutSpaceForItsWAL: twice as much WAL is written during a clone as its volume has space for (PROTOCOL 8.5.c).
func TestCloneWithoutSpaceForItsWAL(t *testing.T) {
	onlyVariants(t)
	tc := startCluster(t, clusterOptions{project: "pgq-clone-wal", port: 27161, disk: 5000, args: []string{"-c", "max_wal_size=64MB", "-c", "wal_keep_size=32MB"}})
	p := tc.primary()
	node := tc.otherNode(p)
	_, err := tc.sql(tc.ctx, p, "create table big as select repeat(md5(i::text), 30) as x from generate_series(1, 150000) as i")
	tc.must(err)
	tc.waitSettled("all have the table", time.Minute)
	tc.fillDisk(node, 800)
	// The copy of the data is held up once it has begun. pg_basebackup streams the WAL in a child process.
	held := make(chan error, 1)
	go func() {
		_, err := tc.exec(tc.ctx, node, `until [ -s "$(echo "$PGDATA".clone*/backup_label)" ]; do :; done; pkill -STOP -o -x pg_basebackup`)
		held <- err
	}()
	go func() { _, _ = tc.exec(tc.ctx, p, "pgquorum reinit "+node) }()
	tc.must(<-held)
	for range 16 {
		_, err = tc.sql(tc.ctx, p, "select count(pg_logical_emit_message(false, 'test', repeat('x', 1000000))) from generate_series(1, 100)")
		tc.must(err)
		_, err = tc.sql(tc.ctx, p, "checkpoint")
		tc.must(err)
	}
	tc.eventually("the clone has got that WAL", func(ctx context.Context) error {
		lag, err := tc.sql(ctx, p, "select count(*) from pg_stat_replication where replay_lsn < pg_current_wal_lsn() - 50000000")
		return errorIf(err != nil || lag != "0", "a standby lags")
	})
	// Then replay is held up, so that streaming would fill the disk.
	_, err = tc.exec(tc.ctx, node, "pkill -CONT -x pg_basebackup; until pgrep -f '^postgres: .*walreceiver +streaming'; do :; done; pkill -STOP -f '^postgres: .*startup'")
	tc.must(err)
	waitLog(t, tc.container(node), "its rest will be streamed from the primary", 1)
	waitLog(t, tc.container(node), "streaming waits for replay", 1)
	_, err = tc.exec(tc.ctx, node, "pkill -CONT -f '^postgres: .*startup'")
	tc.must(err)
	tc.waitSettled("it has caught up", 3*time.Minute)
	if log := logs(t, tc.container(node)); strings.Count(log, "copying the data of") > 2 || strings.Contains(log, "no space for a clone") { // one is that of the bootstrap
		t.Error("the clone began again")
	}
	tc.stopAndVerify()
}
