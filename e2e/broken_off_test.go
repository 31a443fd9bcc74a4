// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestBrokenOff: a stream or a copy breaks off at a bad moment. No node may wait for ever, or give up too early. These are no files of e2e/scenarios,
// because there clients write all the time, and the simulation has no half records, slow replays or TCP.
func TestBrokenOff(t *testing.T) {
	onlyVariants(t)
	quietWorld(t, setup{project: "pgq-broken-off", port: 26191, args: []string{"-c", "max_prepared_transactions=1"}}).steps([]step{
		{"half a record", halfARecord}, {"silent source", silentSource}, {"half a record at a fork", halfAtAFork},
		{"long replay", longReplay}, {"prepared transaction", preparedTransaction},
	})
}

// halfARecord ends a standby's stream in the middle of a record, and takes the rest away. The standby has to ask, and is cloned (PROTOCOL 5.5.c).
func halfARecord(w *world) {
	c := &containers{world: w, most: stepLimit}
	p := c.primary()
	late := c.other(p)
	c.tear(p, "100000")
	c.must(c.Cut(c.ctx, "replication", late, p))
	c.must(c.signalChild(p, "background writer", "CONT"))
	c.must(c.DropWAL(c.ctx, p))
	c.must(c.poll(c.ctx, "the stream to end", func(ctx context.Context) error {
		n, err := c.sql(ctx, late, "select count(*) from pg_stat_wal_receiver")
		return errors.Join(err, not(n != "0", "it has a WAL receiver"))
	}))
	c.must(c.Heal(c.ctx))
	c.must(c.Redundant(c.ctx))
}

// tear has a primary write a message whose last page is not flushed, and waits until the standbys have the rest. Its size is an expression.
func (c *containers) tear(p, size string) {
	c.must(c.signalChild(p, "background writer", "STOP")) // its next record would have all flushed, as a commit would
	var err error
	for range 5 { // any other session that writes WAL, if only by pruning a page, has all flushed too: then the fault has missed
		if err = c.tearOnce(p, size); err == nil {
			return
		}
		c.t.Log("missed:", err)
	}
	c.must(err)
}

func (c *containers) tearOnce(p, size string) error {
	ctx, cancel := c.limit(10 * time.Second)
	defer cancel()
	end, err := c.sql(ctx, p, "begin; select pg_logical_emit_message(false, 'test', repeat('x', ("+size+")::int)) - '0/0'; rollback")
	if err != nil {
		return err
	}
	page := end + " - " + end + " % 8192"
	return together(c.standbys(p), func(n string) error {
		return c.poll(ctx, "half a record", func(ctx context.Context) error {
			is, err := c.sql(ctx, n, "select pg_last_wal_receive_lsn() - '0/0' = "+page+" and pg_last_wal_replay_lsn() < pg_last_wal_receive_lsn()")
			return errors.Join(err, not(is != "t", "the WAL of "+n+" does not end with the last whole page"))
		})
	})
}

// halfAtAFork kills a primary whose stream has ended with a segment, in the middle of a record. The next commit has to be on both other
// nodes (PROTOCOL 5.5.i).
func halfAtAFork(w *world) {
	c := &containers{world: w, most: stepLimit}
	p := c.primary()
	const rest = "(16777216 - (pg_current_wal_insert_lsn() - '0/0') % 16777216)"
	c.tear(p, rest+" * (8192 - 24) / 8192 + 1000") // 24 bytes of each page are its header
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

// preparedTransaction kills all nodes while one is prepared that keeps standbys from letting anybody in. There has to be a primary, on which a
// client ends it (PROTOCOL 5.6.g).
func preparedTransaction(w *world) {
	c := &containers{world: w, most: stepLimit}
	p := c.redundant(stepLimit).Primary
	_, err := c.sql(c.ctx, p, `create table parts (x int); begin; do 'begin for i in 1..70 loop
		begin insert into parts values (i); exception when division_by_zero then null; end; end loop; end'; prepare transaction 'x'`)
	c.must(err)
	_, err = c.sql(c.ctx, p, "checkpoint; select pg_logical_emit_message(true, 'test', 'behind it')")
	c.must(err)
	end, err := c.sql(c.ctx, p, "select pg_current_wal_flush_lsn()")
	c.must(err)
	c.must(together(c.standbys(p), func(n string) error {
		return c.poll(c.ctx, "a restart point", func(ctx context.Context) error {
			is, err := c.sql(ctx, n, "select pg_last_wal_replay_lsn() >= '"+end+"'")
			_, made := c.sql(ctx, n, "checkpoint")
			return errors.Join(err, made, not(is != "t", "its replay is behind"))
		})
	}))
	c.must(errors.Join(c.Kill(c.ctx, "container", c.Nodes()...), c.Start(c.ctx, c.Nodes()...)))
	c.must(c.poll(c.ctx, "a primary", func(ctx context.Context) (err error) {
		p, err = c.Primary(ctx)
		return err
	}))
	if _, err := c.sql(c.ctx, c.other(p), "select 1"); err == nil {
		c.t.Error("a standby is open: this test proves nothing")
	}
	_, err = c.sql(c.ctx, p, "commit prepared 'x'")
	c.must(err)
	c.redundant(stepLimit)
}

// longReplay kills a primary whose standbys need 25 s for their replay. One election has to be enough (PROTOCOL 5.1.f).
func longReplay(w *world) {
	c := &containers{world: w, most: stepLimit}
	before := c.redundant(stepLimit)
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
	c.must(together(c.standbys(p), func(n string) error { // a slow disk: replay gets a moment in each second
		pid := startups[slices.Index(c.standbys(p), n)]
		_, err := c.exec(c.ctx, n, "for i in $(seq 25); do kill -CONT "+pid+"; sleep 0.01; kill -STOP "+pid+" || exit 0; sleep 1; done; kill -CONT "+pid+" || true")
		return err
	}))
	if took := time.Since(began); took < 25*time.Second {
		c.t.Fatalf("the replay has ended, or was killed, after %s", took)
	}
	c.must(c.Start(c.ctx, p))
	if after := c.redundant(stepLimit); after.Epoch != before.Epoch+1 {
		c.t.Errorf("epoch %d after %d", after.Epoch, before.Epoch)
	}
}

// silentSource drops the packets of a clone that waits for its source. The clone has to fail by itself (PROTOCOL 8.3.f).
func silentSource(w *world) {
	c := &containers{world: w, most: stepLimit}
	late := c.other(c.primary())
	sources := c.standbys(late)
	for _, n := range sources { // a copy begins with a checkpoint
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
		return errors.Join(err, not(!strings.Contains(text, "Connection timed out"), "its log does not say so"))
	}))
	for _, n := range sources {
		c.must(c.signalChild(n, "checkpointer", "CONT"))
	}
	c.must(c.Heal(c.ctx))
	c.must(c.Redundant(c.ctx))
}

// signalChild sends a signal to one of the processes of a node's Postgres.
func (w *world) signalChild(node, kind, signal string) error {
	pid, err := w.sql(w.ctx, node, fmt.Sprintf("select pid from pg_stat_activity where backend_type = '%s'", kind))
	if err == nil {
		_, err = w.exec(w.ctx, node, "kill -"+signal+" "+pid)
	}
	return err
}
