// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const leaderLock = "select pg_advisory_lock(1)"

// TestHandoverKeepsSessions: under load through two gateways, planned changes keep a leader's lock, a listener and sessions with
// asynchronous commits. Nobody else gets the lock, and no notification is missed (PROTOCOL 16.13.b, 16.20, 16.36).
func TestHandoverKeepsSessions(t *testing.T) {
	needs.Declare(t, needs.Long)
	p := startPooled(t, nil, "-c", "autovacuum=off")
	secondIP, err := p.StartGateway().IP(p.Ctx)
	p.Must(err)
	second := "host=" + secondIP
	leader, listener := p.connect(""), p.connect("")
	p.do(leader, leaderLock+", pg_advisory_lock(1)")
	p.do(listener, "listen news")

	var sent atomic.Int64
	var stop atomic.Bool
	var load sync.WaitGroup
	repeat := func(c *pgx.Conn, work func(*pgx.Conn) error) {
		load.Go(func() {
			for !stop.Load() {
				if err := work(c); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	defer load.Wait()
	defer stop.Store(true)
	for _, host := range []string{"", second} {
		repeat(p.connect(host), func(c *pgx.Conn) error {
			_, err := c.Exec(p.Ctx, fmt.Sprintf("set local synchronous_commit = off; insert into rows select 1 from pg_sleep(0.005); notify news, '%d'", sent.Add(1)))
			return err
		})
	}
	repeat(p.connect(second), func(c *pgx.Conn) error {
		var granted bool
		err := c.QueryRow(p.Ctx, "select pg_try_advisory_lock(1) from pg_sleep(0.02)").Scan(&granted)
		if granted {
			t.Error("a polling competitor has got the lock")
		}
		return err
	})
	heard := map[string]bool{}
	expectKept := func(change string) {
		t.Helper()
		for want := int(sent.Load()) + 20; len(heard) < want; {
			n, err := listener.WaitForNotification(harness.Deadline(t, harness.HangTimeout))
			if err != nil {
				t.Fatalf("after %s, the listener gets %v", change, err)
			}
			heard[n.Payload] = true
		}
		if held := p.ask(leader, "select count(*)::text from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()"); held != "1" {
			t.Fatalf("after %s, the leader has %s locks", change, held)
		}
	}

	callOffWithLock(p)
	expectKept("a switchover that is called off")
	old := p.AwaitRedundancy().Primary
	p.ExecOnPrimary("pgquorum switchover --drain 20s " + p.OtherNode(old))
	expectKept("a switchover")
	switchOverBesideWaiters(p, second)
	expectKept("a switchover with waiting competitors")
	p.StopNode(p.AwaitRedundancy().Primary)
	expectKept("the stop of a container")

	stop.Store(true)
	load.Wait()
	p.do(leader, "notify news, 'last'")
	for !heard["last"] {
		n, err := listener.WaitForNotification(harness.Deadline(t, harness.HangTimeout))
		p.Must(err)
		heard[n.Payload] = true
	}
	if rows := p.ask(leader, "select count(*)::text from rows where i = 1"); rows != strconv.Itoa(int(sent.Load())) || len(heard) != int(sent.Load())+1 {
		t.Errorf("%d commits have left %s rows and %d notifications", sent.Load(), rows, len(heard)-1)
	}
	if got := p.ask(leader, "select concat(pg_advisory_unlock(1), pg_advisory_unlock(1), pg_advisory_unlock(1))"); got != "ttf" {
		t.Errorf("three unlocks of a lock that was taken twice return %s", got)
	}
}

// callOffWithLock lets the target fall behind when it has the lock already.
func callOffWithLock(p pooled) {
	const locks = "select count(*) from pg_locks where locktype = 'advisory'"
	h := p.holdSwitchover()
	p.await(h.target, locks, "1")
	p.MustSQL(h.target, "select pg_wal_replay_pause()")
	p.MustSQL(h.old, "select pg_logical_emit_message(true, 'x', repeat('x', 20000000))")
	if <-h.done == nil {
		p.T.Fatal("the switchover is not called off")
	}
	p.await(h.target, locks, "0")
	p.MustSQL(h.target, "select pg_wal_replay_resume()")
	p.do(h.admin, "rollback")
}

// switchOverBesideWaiters has a gateway's client and a node's wait for the lock, which their server must not grant as it stops.
func switchOverBesideWaiters(p pooled, gateway string) {
	old := p.AwaitRedundancy().Primary
	ip, err := p.ContainerOf(old).IP(p.Ctx)
	p.Must(err)
	ctx, cancel := context.WithCancel(p.Ctx)
	defer cancel()
	waited := make(chan error, 2)
	for _, c := range []*pgx.Conn{p.connect(gateway), p.connect("host=" + ip)} {
		go func() {
			_, err := c.Exec(ctx, leaderLock)
			waited <- err
		}()
	}
	p.await(old, "select count(*) from pg_locks where locktype = 'advisory' and not granted", "2")
	p.ExecOnPrimary("pgquorum switchover " + p.OtherNode(old))
	for range 2 {
		if <-waited == nil {
			p.T.Error("a waiting competitor has got the lock")
		}
	}
}
