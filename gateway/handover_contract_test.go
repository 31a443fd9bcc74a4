// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// handoverLab is two gateways in front of a real primary and its standby. The test plays the agents of both nodes.
type handoverLab struct {
	t         *testing.T
	gateways  [2]*failoverLab
	old, next *labServer   // the primary and the standby
	serving   view.Service // of old, outside a switchover
	drain     time.Duration
	ownXID    *atomic.Uint64 // the transaction that the nodes call their own
}

type labServer struct {
	*pgtest.Server
	node *fakeNode
}

func newHandoverLab(t *testing.T, pgLab *pgtest.Lab, prepare ...func(*lab)) *handoverLab {
	t.Helper()
	own := new(atomic.Uint64)
	ownsXIDs := func(xids []uint64) bool { return slices.Equal(xids, []uint64{own.Load()}) }
	first := newSessionLab(t, 3*testTimeout, nil, nil, spareHost{func() string { return "same" }}.install, func(l *lab, opt *Options) {
		opt.Spares = false
		l.a.server.OwnsXIDs, l.b.server.OwnsXIDs = ownsXIDs, ownsXIDs
		for _, f := range prepare {
			f(l)
		}
		l.a.setService(view.Service{})
	})
	second := &lab{t: t, spareTimes: defaultSpareTimes}
	second.run(first.g.opt)
	a := startPostgres(t, pgLab, "autovacuum=off\nwal_keep_size=64MB\n")
	first.addRole(a, "app")
	a.Append("pg_hba.conf", "local replication all trust\n")
	a.One("create table t (i int); select pg_reload_conf()")
	l := &handoverLab{t: t, gateways: [2]*failoverLab{{lab: first}, {lab: second}}, drain: testTimeout, ownXID: own}
	l.old, l.next = &labServer{a, first.a}, &labServer{a.Backup("b", ""), first.b}
	first.a.port, first.b.port = l.old.Port, l.next.Port
	l.serve(cluster.Position{})
	l.follow()
	return l
}

func (l *handoverLab) await(what string, holds func(*Gateway) bool) {
	l.t.Helper()
	for _, each := range l.gateways {
		pgtest.Wait(l.t, what, 3*testTimeout, func() bool {
			each.g.mu.Lock()
			defer each.g.mu.Unlock()
			return holds(each.g)
		})
	}
}

// serve begins the next epoch.
func (l *handoverLab) serve(elected cluster.Position) {
	l.t.Helper()
	e := l.serving.Epoch + 1
	l.serving = view.Service{Epoch: e, Writes: true, Run: int64(e), Elected: elected, Standby: view.Standby{Run: l.old.node.now.Load().Standby.Run}}
	l.callOff()
}

// callOff has the primary serve without a switchover.
func (l *handoverLab) callOff() {
	l.t.Helper()
	l.old.node.publish(l.serving)
	l.await("the primary serves", func(g *Gateway) bool { return g.m.primaryService().Run == l.serving.Run && g.m.nextPrimary() == "" })
}

// follow starts the stopped server as a standby.
func (l *handoverLab) follow() {
	l.t.Helper()
	l.next.Append("postgresql.conf", fmt.Sprintf("primary_conninfo='host=%s port=%d user=%s'\n", l.old.Lab.Dir, l.old.Port, pgtest.User))
	l.next.Append("standby.signal", "")
	l.next.Start()
	l.catchUp()
	e := l.serving.Epoch
	l.next.node.publish(view.Service{Epoch: e, Reads: true, Standby: view.Standby{State: view.StandbyOpen, Run: int64(e)}})
}

func (l *handoverLab) catchUp() {
	l.t.Helper()
	pgtest.Wait(l.t, "the standby has caught up", testTimeout, func() bool {
		return l.old.One("select count(*) from pg_stat_replication where state = 'streaming' and replay_lsn >= pg_current_wal_flush_lsn()") == "1"
	})
}

// hold names the target, waits for the spares, and begins the drain.
func (l *handoverLab) hold() {
	l.t.Helper()
	s := l.serving
	s.Next = cluster.NodeName(l.next.node.name)
	l.old.node.publish(s)
	l.await("the spares are open", func(g *Gateway) bool { return g.spares.planAt(s.Next) != nil && g.spares.plan.left == 0 })
	s.Writes, s.Holds, s.DrainMS = false, true, l.drain.Milliseconds()
	l.old.node.publish(s)
	l.await("the drain has begun", func(g *Gateway) bool { return g.primaryDraining.Load() })
}

// awaitDrain returns when the gateways have only so many open transactions.
func (l *handoverLab) awaitDrain(open int64) {
	l.t.Helper()
	pgtest.Wait(l.t, "the gateways are drained", 3*testTimeout, func() bool { return l.old.node.open.Load() == open })
}

// stop shuts the primary down, and returns the end of its WAL.
func (l *handoverLab) stop() cluster.Position {
	l.t.Helper()
	s := view.Service{Epoch: l.serving.Epoch, Next: cluster.NodeName(l.next.node.name)}
	l.old.node.publish(s)
	l.old.Stop()
	s.Stopped = view.PlannedStop{Epoch: s.Epoch, Run: l.serving.Run, End: l.received()}
	l.old.node.publish(s)
	l.await("the stop is known", func(g *Gateway) bool {
		return slices.ContainsFunc(g.handovers.stops, func(p plannedStop) bool { return p.run.id == l.serving.Run })
	})
	return s.Stopped.End
}

// crash kills the primary. It cannot follow the next one then.
func (l *handoverLab) crash() cluster.Position {
	l.t.Helper()
	l.old.node.publish(view.Service{Epoch: l.serving.Epoch})
	l.old.Kill()
	return l.received()
}

func (l *handoverLab) received() cluster.Position {
	l.t.Helper()
	lsn, err := cluster.ParseLSN(l.next.One("select pg_last_wal_receive_lsn()"))
	if err != nil {
		l.t.Fatal(err)
	}
	return cluster.Position{Timeline: cluster.Timeline(l.serving.Epoch), LSN: lsn}
}

// promote makes the standby the primary. Its clients are still kept out.
func (l *handoverLab) promote() {
	l.t.Helper()
	if l.next.One("select pg_promote()") != "t" {
		l.t.Fatal("the standby is not promoted")
	}
	l.old, l.next = l.next, l.old
}

// finish completes a switchover whose drain is over.
func (l *handoverLab) finish() {
	l.t.Helper()
	end := l.stop()
	l.promote()
	l.serve(end)
	l.follow()
}

func (l *handoverLab) switchover() {
	l.t.Helper()
	l.hold()
	l.awaitDrain(0)
	l.finish()
}

// session logs in through one of the gateways, and runs statements.
func (l *handoverLab) session(gateway int, did string) *pgconn.PgConn {
	l.t.Helper()
	g := l.gateways[gateway]
	conn := g.execAll(g.login(l.t.Context()), did)
	l.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

func (l *handoverLab) expect(conn *pgconn.PgConn, sql, want string) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), 3*testTimeout)
	defer cancel()
	if got := ask(ctx, conn, sql); got != want {
		l.t.Fatalf("%s: %q, want %q", sql, got, want)
	}
}

// TestContractWeakCommits: a session with a lowered synchronous_commit outlasts a switchover, with all its commits, and no crash
// (PROTOCOL 16.13.b).
func TestContractWeakCommits(t *testing.T) {
	const weak = "begin|set local synchronous_commit = off|insert into t values (1)|commit"
	pgtest.Each(t, func(t *testing.T, pgLab *pgtest.Lab) {
		l := newHandoverLab(t, pgLab)
		local, idle, whole := l.session(0, weak), l.session(1, weak), l.session(1, "set synchronous_commit = off|insert into t values (1)")
		for rows := 4; rows < 6; rows++ {
			l.gateways[0].execAll(local, weak)
			l.switchover()
			l.expect(local, "select count(*) from t", strconv.Itoa(rows))
			l.expect(whole, "show synchronous_commit", "off")
		}
		ordinary := l.session(0, "select 1")
		sender, err := strconv.Atoi(l.old.One("select pid from pg_stat_replication"))
		if err != nil {
			t.Fatal(err)
		}
		faultLab{failoverLab: l.gateways[0]}.signal(sender, syscall.SIGSTOP)
		l.gateways[0].execAll(local, weak)
		l.hold() // the sessions expect a handover, and do not get it
		l.awaitDrain(0)
		end := l.crash()
		l.promote()
		l.serve(end)
		l.expect(ordinary, "select count(*) from t", "5") // the crash has lost a commit
		l.expect(local, "select 1", ends)
		l.expect(whole, "select 1", ends)
		l.expect(idle, "select 1", "1") // its only commit was handed over
	})
}

// TestContractLoweredDefault: a default that was lowered after a session's login reaches it with the switchover, and is raised
// (PROTOCOL 16.26.a).
func TestContractLoweredDefault(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, pgLab *pgtest.Lab) {
		l := newHandoverLab(t, pgLab, func(l *lab) { // in quorum mode
			l.a.server.Commits, l.b.server.Commits = finderFunc(evenCommitted), finderFunc(evenCommitted)
		})
		writer := l.session(0, "insert into t values (1)")
		l.session(1, "alter role all set synchronous_commit = local")
		l.switchover()
		l.gateways[0].execAll(writer, "insert into t values (2)")
		l.expect(writer, "select reset_val || ' ' || setting from pg_settings where name = 'synchronous_commit'", "local on")
	})
}
