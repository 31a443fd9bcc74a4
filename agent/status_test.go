// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// statuses steps the machine when a status is due. It returns how many were sent, and whether they may wait.
func (l *harness) statuses() (n int, later bool) {
	l.now += statusInterval
	l.step(Tick{})
	for _, a := range l.out {
		if s, ok := a.(Send); ok && s.Env.Status != nil {
			n++
			later = s.Later
		}
	}
	return n, later
}

// TestStatusIsBatchedOnlyWhenIdle: only an unchanged status of an idle node may be batched with other messages. A
// failover never waits for one.
func TestStatusIsBatchedOnlyWhenIdle(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	renewed := func() {
		l.receive(1, cluster.Envelope{Renew: &cluster.Renew{Epoch: 2, LeaseMS: 2000, Config: 1}})
		l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Epoch: 2, Serving: true}})
	}
	expect := func(what string, want bool) {
		t.Helper()
		if n, later := l.statuses(); n == 0 || later != want {
			t.Fatalf("%s: %d statuses, may wait: %v", what, n, later)
		}
	}
	renewed()
	expect("not following yet", false)
	l.m.tasks.foreground, l.m.pg = nil, Facts{Running: true, Streaming: true}
	l.m.node.disk, l.m.node.system, l.m.node.copy = cluster.DiskPresent, 7, copyConfirmed
	l.m.node.upstream.agree(cluster.AttachOK{}, "a")
	l.m.node.upstream.set(2, bootOf(1), l.now)
	renewed()
	expect("the first one while idle", false)
	heard := map[cluster.Incarnation]int{}
	for range 8 {
		renewed()
		expect("idle", true)
		for _, to := range []cluster.Incarnation{1, 3} {
			heard[to] += len(l.sent(to, func(e cluster.Envelope) bool { return e.Status != nil }))
		}
	}
	if heard[1] != 8 || heard[3] != 2 {
		t.Fatalf("in 0.8 s while idle the leader and another peer receive %v statuses", heard)
	}
	l.step(LinkUp{Inc: 3, Name: "c", Boot: cluster.Boot{Number: 2, ID: 9}, Out: true})
	l.step(LinkUp{Inc: 3, Name: "c", Boot: cluster.Boot{Number: 2, ID: 9}})
	if n := len(l.sent(1, func(e cluster.Envelope) bool { return e.Status != nil })); n != 1 {
		t.Fatalf("a new link: %d statuses at once", n)
	}
	for _, a := range l.out {
		if s, ok := a.(Send); ok && s.Later {
			t.Fatalf("an urgent status is deferred: %+v", s)
		}
	}
	l.now += time.Second // nobody renews the lease, and the raft leader checks the age of the last grant (PROTOCOL 5.1.a)
	expect("a lease that is not renewed", false)
}

// TestPortOfPostgres: the other nodes are told the port of Postgres, which may be set only in its configuration files.
func TestPortOfPostgres(t *testing.T) {
	l := newHarness(t, 1, healthyState(), func(o *Options) { o.LastServed = true })
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	l.grantLeases()
	l.finishTask(TaskStartPrimary, Result{Flush: 0x3100, Port: 5433})
	if got := l.m.Status().Port; got != 5433 {
		t.Errorf("it reports port %d", got)
	}
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: 0x3000}}})
	l.finishTask(TaskCheckAttach, Result{Flush: 0x3100})
	ok := l.sent(2, func(e cluster.Envelope) bool { return e.AttachOK != nil })
	if len(ok) != 1 || ok[0].AttachOK.Port != 5433 {
		t.Errorf("a standby is sent to %+v", ok)
	}
}

// TestOneWarningIsEnough: a failure that succeeds on retry logs no warning, and a repeated refusal logs only one.
func TestOneWarningIsEnough(t *testing.T) {
	warnings := func(l *harness, msg string) (n int) {
		for _, a := range l.all {
			if w, ok := a.(Log); ok && w.Msg == msg && w.Level == slog.LevelWarn {
				n++
			}
		}
		return n
	}
	l := newStandby(t)
	l.beginElection(cluster.CauseSwitchover)
	l.step(PromiseSaved{Epoch: 3})
	for try := range 2 {
		l.step(Done{ID: l.latestTask(TaskFence).ID, Err: errors.New("wal receiver has not ended")})
		if got := warnings(l, "task failed"); got != try {
			t.Errorf("after %d failures of a fence: %d warnings", try+1, got)
		}
		l.now += maxRetryDelay
		l.step(Tick{})
		if got, want := troubleOf(l.m.Status()), []string{"", "disconnecting from the last primary: wal receiver has not ended"}[try]; got != want {
			t.Errorf("after %d failures of a fence: trouble %q, want %q", try+1, got, want)
		}
	}

	l = newHarness(t, 2, healthyState(), nil)
	for range 3 {
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
		l.receive(1, cluster.Envelope{Diverged: &cluster.Diverged{Epoch: 2, Why: "diverged at 0/2000"}})
		l.m.node.requireInspection()
		l.m.tasks.foreground = nil
		l.step(Tick{})
	}
	if got := warnings(l, "diverged"); got != 1 {
		t.Errorf("%d warnings of one refusal", got)
	}
}

// TestLoneNodeLogsQuorumAdvice: after a stop of all nodes, the first one that starts can do nothing. Its log names the
// nodes it needs, and reports that the data is there, although it has not inspected them yet.
func TestLoneNodeLogsQuorumAdvice(t *testing.T) {
	l := newHarness(t, 2, healthyState(), func(o *Options) { o.HasData, o.Boot.Number = true, 2 })
	for _, inc := range []cluster.Incarnation{1, 3} {
		l.step(LinkDown{Inc: inc, Boot: bootOf(inc), Out: true})
		l.step(LinkDown{Inc: inc, Boot: bootOf(inc)})
	}
	l.step(RaftChanged{Term: 2})
	var logged []string
	for range 100 {
		l.now += 100 * time.Millisecond
		for _, a := range l.step(Tick{}) {
			if w, ok := a.(Log); ok && w.Level == slog.LevelInfo {
				logged = append(logged, w.Msg)
			}
		}
	}
	if want := "2 of 3 nodes are needed; start a or c, or fix the network. The data of b is here. Check the status of the others: they may be serving. Are they permanently lost? If you have backups, check them first (pgquorum backups): a restore may bring back more. Otherwise: pgquorum recover"; !slices.Equal(logged, []string{want}) {
		t.Errorf("logged %q, want %q once; rule %s", logged, want, l.m.decision.rule)
	}
}

// TestTaskDescriptions: the status shows a description of the task, not its name.
func TestTaskDescriptions(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	if s := l.m.Status(); s.Task != string(TaskInspect) || s.TaskNote != "reading the data directory" {
		t.Errorf("%q, %q", s.Task, s.TaskNote)
	}
	l.step(Progress{ID: l.latestTask(TaskInspect).ID, Note: "412 of 900 MB"})
	if s := l.m.Status(); s.TaskNote != "412 of 900 MB" {
		t.Errorf("the progress is not shown: %q", s.TaskNote)
	}
}

// TestRepeatedProposal: a rejected duplicate of a proposal logs no warning.
func TestRepeatedProposal(t *testing.T) {
	l := newPrimary(t)
	for _, a := range l.step(Applied{Index: 200, State: l.st, Events: []cluster.Event{{Kind: "rejected", Detail: "change_d: another change is pending"}}}) {
		if x, ok := a.(Log); ok && x.Level > slog.LevelInfo {
			t.Errorf("%s: %s", x.Msg, x.Reason)
		}
	}
}

func TestBacklogIsReported(t *testing.T) {
	l := newHarness(t, 3, healthyState(), nil)
	for backlog, want := range map[uint64]bool{1 << 20: false, 1 << 30: true} {
		l.m.pg = Facts{Running: true, Backlog: backlog}
		if advice := l.m.Status().Advice; strings.Contains(strings.Join(advice, ""), "not replayed") != want {
			t.Errorf("%d bytes: %q", backlog, advice)
		}
	}
	l.m.pg = Facts{Running: true, Paused: true}
	if advice := l.m.Status().Advice; !strings.Contains(strings.Join(advice, ""), "paused") {
		t.Errorf("paused: %q", advice)
	}
}

func TestStaleChecksAreReported(t *testing.T) {
	l := newPrimary(t)
	if l.step(StaleSeen{Checks: cluster.StaleChecks{Config: true}}); !l.m.Status().Stale.Config {
		t.Error("the status lacks it")
	}
	if l.m.pg.Running = false; l.m.Status().Stale.Config {
		t.Error("a Postgres that is down has no checks")
	}
}
