// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
)

// trackedXact is a transaction and its id.
type trackedXact struct {
	*pgconn.PgConn
	id cluster.TransactionID
}

// beginXact begins a transaction as an application without privileges does, and gets its id.
func (w *testCluster) beginXact(n *node) trackedXact {
	w.t.Helper()
	c := w.connectAs(n, "app", "postgres", "")
	out, err := c.Exec(w.ctx, "BEGIN; "+cluster.TransactionSQL).ReadAll()
	w.must(err)
	id, err := cluster.ParseTransactionID(string(out[1].Rows[0][0]))
	w.must(err)
	return trackedXact{c, id}
}

func (w *testCluster) xactStatus(n *node, x trackedXact, want string) {
	w.t.Helper()
	var got cluster.XactStatus
	var err error
	as := func() bool { return got.String() == want || !got.Known && strings.Contains(got.Why, want) }
	w.waitFor("the answer is known", func() bool {
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		got, err = n.XactStatus(ctx, x.id)
		return err != nil || got.Known || as()
	})
	if err != nil || !as() {
		w.t.Errorf("%s on %s: %q, not %q (%v)", x.id.Text, n.name, got, want, err)
	}
}

// reuseXID begins transactions until one gets the ID of x, and commits them: now Postgres reports x as committed.
func (w *testCluster) reuseXID(n *node, x trackedXact) {
	w.t.Helper()
	for {
		y := w.beginXact(n)
		w.exec(y.PgConn, "COMMIT")
		if y.id.XID > x.id.XID {
			w.t.Fatalf("transaction %d was not lost: the next one is %d", x.id.XID, y.id.XID)
		}
		if y.id.XID == x.id.XID {
			w.xactStatus(n, y, "committed")
			break
		}
	}
	if got := w.sql(n, "SELECT pg_xact_status('"+strings.SplitN(x.id.Text, "-", 2)[0]+"')"); got[0][0] != "committed" {
		w.t.Fatalf("the XID alone is %s: the test shows nothing", got[0][0])
	}
}

// TestContractXactStatus asks for transactions whose IDs were reused, after a crash of the same primary and after a
// failover (PROTOCOL 17).
func TestContractXactStatus(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.sql(a, "CREATE ROLE app LOGIN")
	_, err := a.execFresh(w.ctx, "test", "ALTER SYSTEM SET wal_writer_delay = '10s'") // what is not committed stays in memory
	w.must(err)
	w.must(a.Reload())
	w.ensureSlots(a, activeMember(b.inc))
	d, err := a.Disk(w.ctx)
	w.must(err)
	w.must(b.Clone(w.ctx, a.source(), d.Control.SystemID, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings(), GateClosed: true}))
	w.follow(b, a, "b.e1")

	committed, back, open := w.beginXact(a), w.beginXact(a), w.beginXact(a)
	w.exec(back.PgConn, "ROLLBACK")
	w.exec(committed.PgConn, "COMMIT")
	w.xactStatus(a, committed, "committed")
	w.xactStatus(a, back, "not committed")
	w.xactStatus(a, open, "still be running")

	lost := w.beginXact(a)
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	w.must(a.Start(w.ctx, StartSpec{}))
	w.reuseXID(a, lost)
	w.xactStatus(a, lost, "not committed")
	w.xactStatus(a, open, "not committed")
	w.xactStatus(a, committed, "committed")

	w.awaitStreaming(b, a, "b.e1")
	lost = w.beginXact(a)
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	fenced, err := b.Fence(w.ctx)
	w.must(err)
	_, err = b.Promote(w.ctx, 5, fenced.Position)
	w.must(err)
	w.must(b.Apply(w.ctx, Settings{}))
	w.must(b.OpenGate(w.ctx))
	w.reuseXID(b, lost)
	w.xactStatus(b, lost, "not committed")
	w.xactStatus(b, committed, "committed")
	w.sql(b, "CREATE TABLE filler AS SELECT repeat('x', 1000) AS x FROM generate_series(1, 20000)")
	w.xactStatus(b, lost, "not committed")
	w.xactStatus(b, committed, "committed")

	cancelledWait(w, b)
}

// cancelledWait: a commit whose wait for standbys was cancelled shows as committed, although a failover would lose it.
func cancelledWait(w *testCluster, b *node) {
	w.must(b.Apply(w.ctx, Settings{SyncNames: []string{"nobody"}, SyncK: 1}))
	w.must(b.AwaitSettings(w.ctx))
	w.sql(b, "CHECKPOINT; CHECKPOINT") // commits wait only once the checkpointer has seen the setting (PROTOCOL 3.3.e)
	x := w.beginXact(b)
	ended := make(chan error, 1)
	go func() { _, err := x.Exec(w.ctx, "COMMIT").ReadAll(); ended <- err }()
	w.waitFor("the commit waits and is cancelled", func() bool {
		return len(w.sql(b, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = 'app'")) == 1
	})
	<-ended
	w.xactStatus(b, x, "not yet on enough")
	w.must(b.Apply(w.ctx, Settings{}))
	w.xactStatus(b, x, "committed")
}
