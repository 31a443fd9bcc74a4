// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestLargePool: a primary that ends without a shutdown loses no session, listener, lock or asynchronous commit, and needs
// no rewind, and backups go on. If its target lags, it shuts down after all (PROTOCOL 10.1.i).
func TestLargePool(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Alone) // the proof is tried once, and a backend that waits for a CPU does not look idle
	store := harness.StartS3(t, t.TempDir())
	p := startPooled(t, store.Env(), "-c", "max_connections=100", "-c", "autovacuum=off", "-c", "wal_writer_delay=10s")
	p.ExecOnPrimary("pgquorum backup --wait")
	var pool []*pgx.Conn
	for range 55 {
		pool = append(pool, p.connect(""))
	}
	listener := p.connect("")
	p.do(listener, "listen news")
	p.do(pool[1], leaderLock)

	h := p.holdSwitchover()
	p.Must(p.SignalChild(h.old, "background writer", "STOP")) // it writes WAL every 15 s, which would rightly fail the proof
	p.do(h.admin, "set local synchronous_commit = off")
	p.do(h.admin, "commit")
	p.Must(<-h.done) // before the session is closed, since a backend that exits is not idle either
	p.Must(h.admin.Close(p.Ctx))
	p.CheckLogged(h.old, "postgres is ended without a shutdown")
	h.expect(len(pool)+1, len(pool), pool...)
	if p.ask(pool[1], "select pg_advisory_unlock(1)::text") != "true" {
		t.Error("a session has gone on without its lock")
	}
	p.do(pool[0], "notify news")
	_, err := listener.WaitForNotification(harness.Deadline(t, harness.HangTimeout))
	p.Must(err)
	p.AwaitRedundancy()
	p.await(h.old, "select count(*) from rows", strconv.Itoa(len(pool)+1))
	if strings.Contains(harness.Logs(t, p.ContainerOf(h.old)), "rewind") {
		t.Error("the old primary has diverged")
	}
	p.WaitArchived(store.Local)

	h = p.holdSwitchover()
	const stopping = "received fast shutdown request"
	stops := strings.Count(harness.Logs(t, p.ContainerOf(h.old)), stopping)
	receiver := p.MustSQL(h.target, "select pid from pg_stat_wal_receiver")
	p.ExecAsPostgres(h.target, "kill -STOP "+receiver)
	p.do(h.admin, "commit")
	harness.WaitLog(t, p.ContainerOf(h.old), "the switchover waits for each session to exit", 1)
	harness.WaitLog(t, p.ContainerOf(h.old), stopping, stops+1)
	p.ExecAsPostgres(h.target, "kill -CONT "+receiver+" || true") // a fence may have killed it
	<-h.done                                                      // either standby may win
	for _, c := range pool {
		p.ask(c, insertRow)
	}
	p.await(p.AwaitRedundancy().Primary, "select count(*) from rows", strconv.Itoa(2*len(pool)+2))
}
