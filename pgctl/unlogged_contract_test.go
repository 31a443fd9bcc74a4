// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"testing"
	"time"
)

// TestContractUnloggedID: the ID stays the same exactly as long as Postgres keeps unlogged rows (PROTOCOL 16.13.a).
func TestContractUnloggedID(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, "CREATE UNLOGGED TABLE public.u AS SELECT 1")
	first := a.UnloggedID()
	restart := func(stop func(), spec StartSpec) {
		stop()
		w.must(a.Start(w.ctx, spec))
	}
	shutDown := func() {
		_, err := a.Stop(w.ctx, StopSpec{Timeout: time.Minute})
		w.must(err)
	}
	crash := func() {
		w.must(a.Kill())
		w.must(a.Gone(w.ctx))
	}
	primary := StartSpec{Settings: Settings{SyncCommit: "on"}}

	restart(shutDown, primary)
	if rows := w.sql(a, "SELECT count(*) FROM public.u")[0][0]; rows != "1" || a.UnloggedID() != first || first == 0 {
		t.Errorf("after a clean restart there are %s rows, and the ID %d is %d", rows, first, a.UnloggedID())
	}
	restart(crash, primary)
	second := a.UnloggedID()
	if rows := w.sql(a, "SELECT count(*) FROM public.u")[0][0]; rows != "0" || second == first {
		t.Errorf("after a crash there are %s rows, and the ID %d is %d", rows, first, second)
	}
	restart(shutDown, StartSpec{Recovery: true, Settings: StandbySettings()})
	if a.UnloggedID() == second {
		t.Error("a start as a standby has kept the ID")
	}
}
