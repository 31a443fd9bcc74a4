// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestBrokenOff interrupts streaming replication or a clone at a bad moment. No node may wait forever or give up too
// early. These are not scenario files: there, clients write all the time, and the simulation has no partial records,
// slow replay or TCP.
func TestBrokenOff(t *testing.T) {
	onlyVariants(t)
	startIdleCluster(t, clusterOptions{project: "pgq-broken-off", port: 26191, args: []string{"-c", "max_prepared_transactions=1"}}).runSteps([]step{
		{"half a record", partialRecord}, {"silent source", unresponsiveCloneSource}, {"half a record at a fork", partialRecordAtFork},
		{"long replay", longReplay}, {"prepared transaction", preparedTransaction},
	})
}

// partialRecord ends a standby's stream in the middle of a WAL record and removes the rest. The standby must ask for
// it, and is cloned (PROTOCOL 5.5.c).
func partialRecord(tc *testCluster) {
	c := &scenarioCluster{testCluster: tc, stepTimeout: stepLimit}
	p := c.primary()
	late := c.otherNode(p)
	c.writePartialRecord(p, "100000")
	c.must(c.Cut(c.ctx, "replication", late, p))
	c.must(c.signalChild(p, "background writer", "CONT"))
	c.must(c.DropWAL(c.ctx, p))
	c.must(c.poll(c.ctx, "the stream to end", func(ctx context.Context) error {
		n, err := c.sql(ctx, late, "select count(*) from pg_stat_wal_receiver")
		return errors.Join(err, errorIf(n != "0", "it has a WAL receiver"))
	}))
	c.must(c.Heal(c.ctx))
	c.must(c.Redundant(c.ctx))
}

// writePartialRecord makes a primary write a record whose last page is not flushed, and waits until the standbys have
// the rest. size is an SQL expression.
func (c *scenarioCluster) writePartialRecord(p, size string) {
	c.must(c.signalChild(p, "background writer", "STOP")) // its next record would flush all WAL, like a commit
	var err error
	for range 5 { // retry: any other session that writes WAL, even by pruning a page, flushes it all
		if err = c.tryPartialRecord(p, size); err == nil {
			return
		}
		c.t.Log("missed:", err)
	}
	c.must(err)
}

func (c *scenarioCluster) tryPartialRecord(p, size string) error {
	ctx, cancel := c.withTimeout(10 * time.Second)
	defer cancel()
	end, err := c.sql(ctx, p, "begin; select pg_logical_emit_message(false, 'test', repeat('x', ("+size+")::int)) - '0/0'; rollback")
	if err != nil {
		return err
	}
	page := end + " - " + end + " % 8192"
	return inParallel(c.standbys(p), func(n string) error {
		return c.poll(ctx, "half a record", func(ctx context.Context) error {
			is, err := c.sql(ctx, n, "select pg_last_wal_receive_lsn() - '0/0' = "+page+" and pg_last_wal_replay_lsn() < pg_last_wal_receive_lsn()")
			return errors.Join(err, errorIf(is != "t", "the WAL of "+n+" does not end with the last whole page"))
		})
	})
}

// partialRecordAtFork kills a primary whose stream ended at a segment boundary, in the middle of a record. The next
// commit must reach both other nodes (PROTOCOL 5.5.i).
func partialRecordAtFork(tc *testCluster) {
	c := &scenarioCluster{testCluster: tc, stepTimeout: stepLimit}
	p := c.primary()
	const rest = "(16777216 - (pg_current_wal_insert_lsn() - '0/0') % 16777216)"
	c.writePartialRecord(p, rest+" * (8192 - 24) / 8192 + 1000") // 24 bytes of each page are its header
	c.must(c.Kill(c.ctx, "container", p))
	c.must(c.poll(c.ctx, "a commit", func(ctx context.Context) error {
		next, err := c.Primary(ctx)
		if err == nil {
			_, err = c.sql(ctx, next, "create table after_the_fork ()")
		}
		return err
	}))
	for _, n := range c.standbys(p) {
		c.must(c.poll(c.ctx, "the commit on "+n, func(ctx context.Context) error {
			_, err := c.sql(ctx, n, "table after_the_fork")
			return err
		}))
		if text := logs(c.t, c.container(n)); strings.Contains(text, "PANIC") {
			c.t.Errorf("Postgres on %s has crashed", n)
		}
	}
	c.must(c.Start(c.ctx, p))
	c.must(c.Redundant(c.ctx))
}

// preparedTransaction kills all nodes while a prepared transaction keeps the standbys from accepting connections. A
// primary must still be elected, so that a client can commit it (PROTOCOL 5.6.g).
func preparedTransaction(tc *testCluster) {
	c := &scenarioCluster{testCluster: tc, stepTimeout: stepLimit}
	p := c.waitRedundant(stepLimit).Primary
	_, err := c.sql(c.ctx, p, `create table parts (x int); begin; do 'begin for i in 1..70 loop
		begin insert into parts values (i); exception when division_by_zero then null; end; end loop; end'; prepare transaction 'x'`)
	c.must(err)
	_, err = c.sql(c.ctx, p, "checkpoint; select pg_logical_emit_message(true, 'test', 'behind it')")
	c.must(err)
	end, err := c.sql(c.ctx, p, "select pg_current_wal_flush_lsn()")
	c.must(err)
	c.must(inParallel(c.standbys(p), func(n string) error {
		return c.poll(c.ctx, "a restart point", func(ctx context.Context) error {
			is, err := c.sql(ctx, n, "select pg_last_wal_replay_lsn() >= '"+end+"'")
			_, made := c.sql(ctx, n, "checkpoint")
			return errors.Join(err, made, errorIf(is != "t", "its replay is behind"))
		})
	}))
	c.must(errors.Join(c.Kill(c.ctx, "container", c.Nodes()...), c.Start(c.ctx, c.Nodes()...)))
	c.must(c.poll(c.ctx, "a primary", func(ctx context.Context) (err error) {
		p, err = c.Primary(ctx)
		return err
	}))
	if _, err := c.sql(c.ctx, c.otherNode(p), "select 1"); err == nil {
		c.t.Error("a standby is open: this test proves nothing")
	}
	_, err = c.sql(c.ctx, p, "commit prepared 'x'")
	c.must(err)
	c.waitRedundant(stepLimit)
}

// longReplay kills a primary whose standbys need 25 s for their replay. One election has to be enough (PROTOCOL 5.1.f).
func longReplay(tc *testCluster) {
	c := &scenarioCluster{testCluster: tc, stepTimeout: stepLimit}
	before := c.waitRedundant(stepLimit)
	p := before.Primary
	var startups []string
	for _, n := range c.standbys(p) {
		pid, err := c.sql(c.ctx, n, "select pid from pg_stat_activity where backend_type = 'startup'")
		c.must(errors.Join(err, c.signalChild(n, "startup", "STOP")))
		startups = append(startups, pid)
	}
	_, err := c.sql(c.ctx, p, "create table backlog as select generate_series(1, 3000000) i")
	c.must(errors.Join(err, c.Kill(c.ctx, "container", p)))
	began := time.Now()
	c.must(inParallel(c.standbys(p), func(n string) error { // simulate a slow disk: replay runs briefly each second
		pid := startups[slices.Index(c.standbys(p), n)]
		_, err := c.exec(c.ctx, n, "for i in $(seq 25); do kill -CONT "+pid+"; sleep 0.01; kill -STOP "+pid+" || exit 0; sleep 1; done; kill -CONT "+pid+" || true")
		return err
	}))
	if took := time.Since(began); took < 25*time.Second {
		c.t.Fatalf("the replay has ended, or was killed, after %s", took)
	}
	c.must(c.Start(c.ctx, p))
	if after := c.waitRedundant(stepLimit); after.Epoch != before.Epoch+1 {
		c.t.Errorf("epoch %d after %d", after.Epoch, before.Epoch)
	}
}

// unresponsiveCloneSource drops the packets of a clone that waits for its source. The clone must time out (PROTOCOL
// 8.3.f).
func unresponsiveCloneSource(tc *testCluster) {
	c := &scenarioCluster{testCluster: tc, stepTimeout: stepLimit}
	late := c.otherNode(c.primary())
	sources := c.standbys(late)
	for _, n := range sources { // a base backup begins with a checkpoint
		c.must(c.signalChild(n, "checkpointer", "STOP"))
	}
	c.must(c.Wipe(c.ctx, late))
	c.must(c.Start(c.ctx, late))
	c.must(c.poll(c.ctx, "the copy to wait", func(ctx context.Context) error {
		for _, n := range sources {
			if phase, err := c.sql(ctx, n, "select phase from pg_stat_progress_basebackup"); err != nil || strings.Contains(phase, "checkpoint") {
				return err
			}
		}
		return errors.New("no node is asked for one")
	}))
	c.must(c.Cut(c.ctx, "replication", late))
	c.must(c.poll(c.ctx, "the copy to fail", func(ctx context.Context) error {
		text, err := c.container(late).Logs(ctx)
		return errors.Join(err, errorIf(!strings.Contains(text, "Connection timed out"), "its log does not say so"))
	}))
	for _, n := range sources {
		c.must(c.signalChild(n, "checkpointer", "CONT"))
	}
	c.must(c.Heal(c.ctx))
	c.must(c.Redundant(c.ctx))
}
