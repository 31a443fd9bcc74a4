// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/procfs"
)

// TestContractIdleStop: either kind of stop leaves the target with an asynchronous commit, and the old primary follows
// without a rewind (PROTOCOL 10.1.i).
func TestContractIdleStop(t *testing.T) {
	const manySessions = 5
	for name, c := range map[string]struct {
		last          string // of one session
		lags, isClean bool
	}{
		"idle":             {},
		"in a transaction": {last: "BEGIN", isClean: true},
		"target lags":      {lags: true, isClean: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newTestCluster(t)
			a, b, _ := w.primaryAndTwoStandbys()
			w.alterSystem(a, "wal_writer_delay = '10s'")
			w.must(a.Reload())
			w.sql(a, "CREATE ROLE u LOGIN")
			var client *pgconn.PgConn
			for range manySessions {
				client = w.connectUser(a)
			}
			receivers, err := procfs.OfKind(b.Pid(), procfs.KindReceiver)
			if w.must(err); c.lags {
				w.must(syscall.Kill(receivers[0].PID, syscall.SIGSTOP))
			}
			w.sql(a, "SET synchronous_commit = off; INSERT INTO t VALUES (1)")
			w.exec(client, c.last)
			w.waitFor("the sessions to wait", func() bool {
				return w.sql(a, "SELECT bool_and(wait_event IS NOT NULL) FROM pg_stat_activity WHERE usename = 'u' AND datid <> 0")[0][0] == "t"
			})
			if !c.isClean { // it writes WAL every 15 s, which would rightly fail the proof
				writer := w.sql(a, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'")[0][0]
				w.must(syscall.Kill(int(parseUint(writer)), syscall.SIGSTOP))
			}
			continued := false
			stopped, err := a.Stop(w.ctx, StopSpec{KeepSlots: []string{cluster.SlotName(b.inc)}, Timeout: 8 * time.Second, Idle: time.Minute, Longest: time.Minute, IdleSessions: manySessions, Continue: func() error {
				continued = true
				return errors.Join(proc.ContinueDescendants(a.Pid()), syscall.Kill(a.Pid(), syscall.SIGCONT), syscall.Kill(receivers[0].PID, syscall.SIGCONT))
			}})
			if w.must(err); stopped.Clean != c.isClean || continued != c.lags {
				t.Fatalf("stopped: %+v, continued: %t", stopped, continued)
			}
			elected, err := b.Fence(w.ctx)
			if w.must(err); elected.Position.LSN != max(stopped.Sent.LSN, stopped.ShutdownEnd) {
				t.Fatalf("the target is at %s after %+v", elected.Position, stopped)
			}
			w.must(a.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
			_, err = b.Promote(w.ctx, 3, elected.Position)
			w.must(err)
			w.ensureSlots(b, activeMember(a.inc))
			w.follow(a, b, "a.e2")
			w.sql(b, "SET synchronous_commit = local; INSERT INTO t VALUES (2)")
			w.waitFor("the old primary to have both rows", func() bool { return w.sql(a, "SELECT sum(x) FROM t")[0][0] == "3" })
		})
	}
}
