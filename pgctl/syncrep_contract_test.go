// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestContractSettleFromAsync: a statement that began before the reload keeps its synchronous_commit, so the change
// from async waits for it, and for no other (PROTOCOL 3.3.f).
func TestContractSettleFromAsync(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("n", 0x11)
	w.sql(n, "CREATE ROLE u LOGIN SUPERUSER")
	w.must(n.Apply(w.ctx, Settings{SyncCommit: "local"}))
	w.must(n.AwaitSettings(w.ctx))
	holder := w.connectUser(n)
	w.exec(holder, "SELECT pg_advisory_lock(7)")
	waiting := func(key string, others int) {
		t.Helper()
		c := w.connectUser(n)
		go func() { _, _ = c.Exec(w.ctx, "SELECT pg_advisory_lock("+key+")").ReadAll() }()
		w.waitFor("a statement runs", func() bool {
			return w.sql(n, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'")[0][0] == fmt.Sprint(others+1)
		})
	}
	waiting("7", 0)
	w.must(n.Apply(w.ctx, Settings{}))
	ctx, cancel := context.WithTimeout(w.ctx, 2*time.Second)
	defer cancel()
	if _, err := n.Settle(ctx, SettleSpec{FromAsync: true, NoBarrier: true}, func(string) {}); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "running statements") {
		t.Fatalf("settled while an earlier statement still runs: %v", err)
	}
	if _, err := n.Settle(w.ctx, SettleSpec{NoBarrier: true}, func(string) {}); err != nil {
		t.Fatal(err)
	}
	w.exec(holder, "SELECT pg_advisory_lock(8)")
	waited := false
	_, err := n.Settle(w.ctx, SettleSpec{FromAsync: true, NoBarrier: true}, func(why string) {
		if why != "" && !waited {
			waited = true
			waiting("8", 1) // it began after every backend was signalled
			w.exec(holder, "SELECT pg_advisory_unlock(7)")
		}
	})
	if err != nil || !waited {
		t.Fatalf("waited for the earlier statement: %t (%v)", waited, err)
	}
}

// TestContractSettleFromZero: the checkpointer sets the flag that makes commits wait before it begins a second
// checkpoint, so the change from k = 0 runs two (PROTOCOL 3.3.e, E4).
func TestContractSettleFromZero(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("n", 0x12)
	if n.major() < 15 { // where it is not the default
		w.alterSystem(n, "log_checkpoints = on")
		w.restartPrimary(n)
	}
	logged := func(word string) int {
		text, err := os.ReadFile(filepath.Join(w.dir, "n", "log"))
		w.must(err)
		return strings.Count(string(text), "checkpoint "+word+": ")
	}
	for zero, want := range map[bool]int{true: 2, false: 0} {
		w.waitFor("all checkpoints have completed", func() bool { return logged("starting") == logged("complete") })
		before := logged("starting")
		if _, err := n.Settle(w.ctx, SettleSpec{FromZero: zero, NoBarrier: true}, func(string) {}); err != nil {
			t.Fatal(err)
		}
		w.sql(n, "CHECKPOINT")
		w.waitFor("checkpoints are logged", func() bool { return logged("starting") > before+want && logged("starting") == logged("complete") })
		if got := logged("starting") - before - 1; got != want {
			t.Errorf("from zero %v: %d checkpoints", zero, got)
		}
	}
}

// TestContractOwnCancelledWait: a barrier or a probe of ours that runs out of time is no client's cancelled commit.
func TestContractOwnCancelledWait(t *testing.T) {
	w := newTestCluster(t)
	a := w.node("a", 0xa)
	w.must(a.Init(w.ctx))
	w.must(a.Prepare(w.ctx))
	w.must(a.Start(w.ctx, StartSpec{Settings: Settings{SyncNames: []string{"nobody"}, SyncK: 1}}))
	for name, commit := range map[string]func(context.Context){
		"probe":       func(ctx context.Context) { a.ProbeCommits(ctx, 1) },
		settleBarrier: func(ctx context.Context) { a.writeBarrier(ctx, settleBarrier, "on") },
	} {
		session := "SELECT 1 FROM pg_stat_activity WHERE application_name = '" + applicationPrefix + name + "'"
		ctx, giveUp := context.WithCancel(w.ctx)
		go commit(ctx)
		w.waitFor("the commit waits", func() bool { return len(w.sql(a, session+" AND wait_event = 'SyncRep'")) > 0 })
		giveUp()
		w.waitFor("its wait is cancelled", func() bool { return len(w.sql(a, session)) == 0 })
	}
	w.sql(a, "DO $$ BEGIN RAISE LOG 'the end'; END $$")
	w.waitFor("the log is read", func() bool { return strings.Contains(strings.Join(a.supervisor.current().tail.lines(), ""), "the end") })
	if n, _ := a.cancelledWaits(); n != 0 {
		t.Errorf("%d cancelled commits are counted", n)
	}
}
