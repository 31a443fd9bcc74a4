// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"testing"
	"time"
)

// TestContractHoldersEndLast: those who wait or poll for an advisory lock are terminated while its holder still has it
// (PROTOCOL 10.1.j).
func TestContractHoldersEndLast(t *testing.T) {
	w := newTestCluster(t)
	a, _, _ := w.primaryAndTwoStandbys()
	w.sql(a, "CREATE ROLE u LOGIN")
	holder, waiter, poller := w.connectUser(a), w.connectUser(a), w.connectUser(a)
	if !a.endCompetitors(w.ctx, time.Minute) {
		t.Fatal("the query has failed")
	}
	w.exec(poller, "SELECT") // without a lock, nobody is terminated
	w.exec(holder, "SELECT pg_advisory_lock(1)")
	w.exec(waiter, "SELECT pg_advisory_lock(2)")
	waited := waiter.Exec(w.ctx, "SELECT pg_advisory_lock(1)")
	w.waitFor("a session to wait", func() bool { return w.sql(a, "SELECT count(*) FROM pg_locks WHERE NOT granted")[0][0] == "1" })
	a.endCompetitors(w.ctx, time.Minute)
	if err := waited.Close(); sqlState(err) != codeTerminated {
		t.Errorf("the waiting session gets %v", err)
	}
	if poller.Exec(w.ctx, "SELECT pg_try_advisory_lock(1)").Close() == nil {
		t.Error("the polling session goes on")
	}
	w.exec(holder, "SELECT")
	if stopped, err := a.Stop(w.ctx, StopSpec{HoldersLast: true, Timeout: time.Minute}); err != nil || !stopped.Clean || !stopped.HoldersLast {
		t.Errorf("stopped: %+v, %v", stopped, err)
	}
}
