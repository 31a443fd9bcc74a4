// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestBrokenOff interrupts streaming replication or a clone at a bad moment. No node may wait forever or give up too
// early. These are not scenario files: there, clients write all the time, and the simulation has no partial records,
// slow replay or TCP.
func TestBrokenOff(t *testing.T) {
	needs.Declare(t, needs.Long)
	shared := harness.ShareFunc(t, func() *harness.Cluster {
		return harness.StartIdleCluster(t, harness.Options{Args: []string{"-c", "max_prepared_transactions=1"}})
	})
	shared.Run("half a record", partialRecord)
	shared.Run("silent source", unresponsiveCloneSource)
	shared.Run("half a record at a fork", partialRecordAtFork)
	shared.Run("long replay", longReplay)
	shared.Run("prepared transaction", preparedTransaction)
	shared.Finish()
}

// partialRecord ends a standby's stream in the middle of a WAL record and removes the rest. The standby must ask for
// it, and is cloned (PROTOCOL 5.5.c).
func partialRecord(tc *harness.Cluster) {
	c := harness.NewScenarioCluster(tc)
	p := c.PrimaryNode()
	late := c.OtherNode(p)
	writePartialRecord(c, p, "100000")
	c.Must(c.Cut(c.Ctx, "replication", late, p))
	c.Must(c.SignalChild(p, "background writer", "CONT"))
	c.Must(c.DropWAL(c.Ctx, p))
	c.Must(c.Poll(c.Ctx, "the stream to end", func(ctx context.Context) error {
		n, err := c.SQL(ctx, late, "select count(*) from pg_stat_wal_receiver")
		return errors.Join(err, harness.ErrorIf(n != "0", "it has a WAL receiver"))
	}))
	c.Must(c.Heal(c.Ctx))
	c.Must(c.Redundant(c.Ctx))
}

// writePartialRecord makes a primary write a record whose last page is not flushed, and waits until the standbys have
// the rest. size is an SQL expression.
func writePartialRecord(c *harness.ScenarioCluster, p, size string) {
	c.Must(c.SignalChild(p, "background writer", "STOP")) // its next record would flush all WAL, like a commit
	var err error
	for range 5 { // retry: any other session that writes WAL, even by pruning a page, flushes it all
		if err = tryPartialRecord(c, p, size); err == nil {
			return
		}
		c.T.Log("missed:", err)
	}
	c.Must(err)
}

func tryPartialRecord(c *harness.ScenarioCluster, p, size string) error {
	ctx, cancel := c.WithTimeout(10 * time.Second)
	defer cancel()
	end, err := c.SQL(ctx, p, "begin; select pg_logical_emit_message(false, 'test', repeat('x', ("+size+")::int)) - '0/0'; rollback")
	if err != nil {
		return err
	}
	page := end + " - " + end + " % 8192"
	return harness.InParallel(c.Standbys(p), func(n string) error {
		return c.Poll(ctx, "half a record", func(ctx context.Context) error {
			is, err := c.SQL(ctx, n, "select pg_last_wal_receive_lsn() - '0/0' = "+page+" and pg_last_wal_replay_lsn() < pg_last_wal_receive_lsn()")
			return errors.Join(err, harness.ErrorIf(is != "t", "the WAL of "+n+" does not end with the last whole page"))
		})
	})
}

// partialRecordAtFork kills a primary whose stream ended at a segment boundary, in the middle of a record. The next
// commit must reach both other nodes (PROTOCOL 5.5.i).
func partialRecordAtFork(tc *harness.Cluster) {
	c := harness.NewScenarioCluster(tc)
	p := c.PrimaryNode()
	const rest = "(16777216 - (pg_current_wal_insert_lsn() - '0/0') % 16777216)"
	writePartialRecord(c, p, rest+" * (8192 - 24) / 8192 + 1000") // 24 bytes of each page are its header
	c.Must(c.Kill(c.Ctx, "container", p))
	c.Must(c.Poll(c.Ctx, "a commit", func(ctx context.Context) error {
		next, err := c.Primary(ctx)
		if err == nil {
			_, err = c.SQL(ctx, next, "create table after_the_fork ()")
		}
		return err
	}))
	for _, n := range c.Standbys(p) {
		c.Must(c.Poll(c.Ctx, "the commit on "+n, func(ctx context.Context) error {
			_, err := c.SQL(ctx, n, "table after_the_fork")
			return err
		}))
		if text := harness.Logs(c.T, c.ContainerOf(n)); strings.Contains(text, "PANIC") {
			c.T.Errorf("Postgres on %s has crashed", n)
		}
	}
	c.Must(c.Start(c.Ctx, p))
	c.Must(c.Redundant(c.Ctx))
}

// preparedTransaction kills all nodes while a prepared transaction keeps the standbys from accepting connections. A
// primary must still be elected, so that a client can commit it (PROTOCOL 5.6.g).
func preparedTransaction(tc *harness.Cluster) {
	c := harness.NewScenarioCluster(tc)
	p := c.AwaitRedundancy().Primary
	_, err := c.SQL(c.Ctx, p, `create table parts (x int); begin; do 'begin for i in 1..70 loop
		begin insert into parts values (i); exception when division_by_zero then null; end; end loop; end'; prepare transaction 'x'`)
	c.Must(err)
	_, err = c.SQL(c.Ctx, p, "checkpoint; select pg_logical_emit_message(true, 'test', 'behind it')")
	c.Must(err)
	end, err := c.SQL(c.Ctx, p, "select pg_current_wal_flush_lsn()")
	c.Must(err)
	c.Must(harness.InParallel(c.Standbys(p), func(n string) error {
		return c.Poll(c.Ctx, "a restart point", func(ctx context.Context) error {
			is, err := c.SQL(ctx, n, "select pg_last_wal_replay_lsn() >= '"+end+"'")
			_, made := c.SQL(ctx, n, "checkpoint")
			return errors.Join(err, made, harness.ErrorIf(is != "t", "its replay is behind"))
		})
	}))
	c.Must(errors.Join(c.Kill(c.Ctx, "container", c.Nodes()...), c.Start(c.Ctx, c.Nodes()...)))
	c.Must(c.Poll(c.Ctx, "a primary", func(ctx context.Context) (err error) {
		p, err = c.Primary(ctx)
		return err
	}))
	if _, err := c.SQL(c.Ctx, c.OtherNode(p), "select 1"); err == nil {
		c.T.Error("a standby is open: this test proves nothing")
	}
	_, err = c.SQL(c.Ctx, p, "commit prepared 'x'")
	c.Must(err)
	c.AwaitRedundancy()
}

// longReplay kills a primary whose standbys need 25 s for their replay. One election has to be enough (PROTOCOL 5.1.f).
func longReplay(tc *harness.Cluster) {
	c := harness.NewScenarioCluster(tc)
	before := c.AwaitRedundancy()
	p := before.Primary
	var startups []string
	for _, n := range c.Standbys(p) {
		pid, err := c.SQL(c.Ctx, n, "select pid from pg_stat_activity where backend_type = 'startup'")
		c.Must(errors.Join(err, c.SignalChild(n, "startup", "STOP")))
		startups = append(startups, pid)
	}
	_, err := c.SQL(c.Ctx, p, "create table backlog as select generate_series(1, 3000000) i")
	c.Must(errors.Join(err, c.Kill(c.Ctx, "container", p)))
	began := time.Now()
	c.Must(harness.InParallel(c.Standbys(p), func(n string) error { // simulate a slow disk: replay runs briefly each second
		pid := startups[slices.Index(c.Standbys(p), n)]
		_, err := c.Exec(c.Ctx, n, "for i in $(seq 25); do kill -CONT "+pid+"; sleep 0.01; kill -STOP "+pid+" || exit 0; sleep 1; done; kill -CONT "+pid+" || true")
		return err
	}))
	if took := time.Since(began); took < 25*time.Second {
		c.T.Fatalf("the replay has ended, or was killed, after %s", took)
	}
	c.Must(c.Start(c.Ctx, p))
	if after := c.AwaitRedundancy(); after.Epoch != before.Epoch+1 {
		c.T.Errorf("epoch %d after %d", after.Epoch, before.Epoch)
	}
}

// unresponsiveCloneSource drops the packets of a clone that waits for its source. The clone must time out (PROTOCOL
// 8.3.f).
func unresponsiveCloneSource(tc *harness.Cluster) {
	c := harness.NewScenarioCluster(tc)
	late := c.OtherNode(c.PrimaryNode())
	sources := c.Standbys(late)
	for _, n := range sources { // a base backup begins with a checkpoint
		c.Must(c.SignalChild(n, "checkpointer", "STOP"))
	}
	c.Must(c.Wipe(c.Ctx, late))
	c.Must(c.Start(c.Ctx, late))
	c.Must(c.Poll(c.Ctx, "the copy to wait", func(ctx context.Context) error {
		for _, n := range sources {
			if phase, err := c.SQL(ctx, n, "select phase from pg_stat_progress_basebackup"); err != nil || strings.Contains(phase, "checkpoint") {
				return err
			}
		}
		return errors.New("no node is asked for one")
	}))
	c.Must(c.Cut(c.Ctx, "replication", late))
	c.Must(c.Poll(c.Ctx, "the copy to fail", func(ctx context.Context) error {
		text, err := c.ContainerOf(late).Logs(ctx)
		return errors.Join(err, harness.ErrorIf(!strings.Contains(text, "Connection timed out"), "its log does not say so"))
	}))
	for _, n := range sources {
		c.Must(c.SignalChild(n, "checkpointer", "CONT"))
	}
	c.Must(c.Heal(c.Ctx))
	c.Must(c.Redundant(c.Ctx))
}
