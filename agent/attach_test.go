// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// newStandby is the standby b, which streams from a.
func newStandby(t *testing.T) *harness {
	t.Helper()
	l := newHarness(t, 2, healthyState(), nil)
	l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	l.finishTask(TaskRecovery, Result{})
	l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	l.finishTask(TaskOrder, Result{})
	l.step(Observed{PG: Facts{Running: true, Streaming: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}}})
	return l
}

// latestTaskID is the id of the latest task.
func (l *harness) latestTaskID() uint64 {
	for _, a := range slices.Backward(l.all) {
		if r, ok := a.(Run); ok {
			return r.Task.ID
		}
	}
	return 0
}

// TestNothingMovesAfterTheReport: after its report, a node's WAL changes only by a catch-up that this election has ordered,
// until an Elect is applied (PROTOCOL 5.2.g).
func TestNothingMovesAfterTheReport(t *testing.T) {
	l := newStandby(t)
	l.beginElection(cluster.CauseLeaseLapsed)
	l.step(PromiseSaved{Epoch: 3})
	l.finishTask(TaskFence, Result{Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}, HighestTL: 2})
	if r := l.sent(1, func(e cluster.Envelope) bool { return e.Report != nil && e.Report.Known }); len(r) != 1 {
		t.Fatalf("no report; rule %s: %s", l.m.rule, l.m.decision.Why)
	}
	last := l.latestTaskID()
	quiet := func(after string) {
		t.Helper()
		for range 30 {
			l.now += 100 * time.Millisecond
			l.step(Tick{})
			for i := range l.st.Members {
				if l.sent(cluster.Incarnation(i+1), func(e cluster.Envelope) bool { return e.Attach != nil }) != nil {
					t.Fatalf("%s: asks %d to attach", after, i+1)
				}
			}
		}
		if n := l.latestTaskID(); n != last {
			t.Fatalf("%s: task %d begins after task %d; rule %s: %s", after, n, last, l.m.rule, l.m.decision.Why)
		}
	}
	quiet("its report")
	l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	quiet("a late word of the old primary")
	end := cluster.Position{Timeline: 2, LSN: 0x4000}
	l.receive(1, cluster.Envelope{CatchUp: &cluster.CatchUp{Election: l.st.Election.Index - 1, Donor: 3, End: end}})
	quiet("a catch-up of another election")
	l.receive(3, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "x", Election: l.st.Election.Index}})
	quiet("an upstream that nobody ordered")
	l.receive(1, cluster.Envelope{CatchUp: &cluster.CatchUp{Election: l.st.Election.Index, Donor: 3, End: end}})
	l.receive(3, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "x", Election: l.st.Election.Index}})
	if o := l.latestTask(TaskOrder); o.ID <= last || o.App != "x" {
		t.Fatalf("the ordered catch-up: %+v", o)
	}
}

// TestNameOfTheEpoch: a standby that attaches is told the name that the primary lists in this epoch. An answer from an older
// epoch brings no order (PROTOCOL 3.1.b, 3.1.c).
func TestNameOfTheEpoch(t *testing.T) {
	l := newPrimary(t)
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: 0x3000}}})
	l.finishTask(TaskCheckAttach, Result{Flush: 0x3100})
	got := l.sent(2, func(e cluster.Envelope) bool { return e.AttachOK != nil })
	if start := l.latestTask(TaskPrimary).Settings; len(start.Names) == 0 || start.K != 1 {
		t.Fatalf("started with the list %v", start.Names) // an empty one holds no commit (3.1.e)
	}
	if len(got) != 1 || !slices.Contains(l.m.settings().Names, got[0].AttachOK.App) || got[0].AttachOK.App != cluster.SyncName("b", 2, 2) {
		t.Fatalf("told %+v, listed %v", got, l.m.settings().Names)
	}

	f := newStandby(t)
	f.beginElection(cluster.CauseLeaseLapsed)
	f.step(PromiseSaved{Epoch: 3})
	at := cluster.Position{Timeline: 2, LSN: 0x3000}
	f.finishTask(TaskFence, Result{Known: true, Position: at, HighestTL: 2})
	var reports []cluster.Report
	for _, i := range []cluster.Incarnation{2, 3} {
		reports = append(reports, cluster.Report{
			Inc: i, Boot: bootOf(i), Election: f.st.Election.Index, Promise: 3, Known: true, Position: at, HighestTL: 2, Eligible: true,
		})
	}
	before := f.latestTask(TaskOrder).ID
	f.apply(cluster.Command{Elect: &cluster.Elect{Epoch: 3, Election: f.st.Election.Index, Candidate: 3, Reports: reports, Wait: cluster.WaitLease, Rule: "F250"}})
	f.receive(3, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	if o := f.latestTask(TaskOrder); o.ID != before {
		t.Fatalf("ordered by a word of epoch 2: %+v", o)
	}
	f.receive(3, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 3, Timeline: 4, Port: 5432, App: "b.e3"}})
	if o := f.latestTask(TaskOrder); o.ID == before || o.App != "b.e3" || o.Host != "c" {
		t.Fatalf("rule %s, order %+v", f.m.rule, o)
	}
}

// TestUpstreamMoves: a standby whose primary has another address follows it there. Its Postgres may have found another node at the old one,
// and stream from that (PROTOCOL 5.5.c).
func TestUpstreamMoves(t *testing.T) {
	l := newStandby(t)
	l.all = nil
	for _, host := range []string{"a", "elsewhere"} {
		l.step(LinkDown{Inc: 1, Boot: bootOf(1), Out: true})
		l.step(LinkUp{Inc: 1, Name: "a", Boot: bootOf(1), Out: true, Host: host})
		if moved := host != "a"; (l.latestTask(TaskFence) != nil) != moved {
			t.Fatalf("linked at %s: rule %s", host, l.m.rule)
		}
	}
	l.finishTask(TaskFence, Result{Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}, HighestTL: 2})
	l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	if o := l.latestTask(TaskOrder); o == nil || o.Host != "elsewhere" {
		t.Errorf("rule %s, order %+v", l.m.rule, o)
	}
}

// TestFlushIsOfTheEpoch: a standby tells what it has flushed only to the primary that its upstream file names, and there it
// counts only on the epoch's timeline (PROTOCOL 5.7.c).
func TestFlushIsOfTheEpoch(t *testing.T) {
	told := func(l *harness) bool {
		l.step(FlushSeen{Position: cluster.Position{Timeline: 2, LSN: 0x3200}})
		return l.sent(1, func(e cluster.Envelope) bool { return e.Flushed != nil }) != nil
	}
	l := newStandby(t)
	if !told(l) {
		t.Fatal("not told what was flushed")
	}
	if l.beginElection(cluster.CauseLeaseLapsed); told(l) {
		t.Error("told after the election began")
	}
	parked := newHarness(t, 2, healthyState(), nil)
	if told(parked) {
		t.Error("told without an order")
	}

	p := newHarness(t, 1, healthyState(), func(o *Options) { o.LastServed = true })
	p.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	p.grantLeases()
	p.finishTask(TaskPrimary, Result{Flush: 0x3100})
	p.observeSenders(2, 3) // the positions of the WAL senders prove nothing
	for _, f := range []cluster.Flushed{{Epoch: 2, Timeline: 1, LSN: 0x9000}, {Epoch: 1, Timeline: 2, LSN: 0x9000}, {Epoch: 2, Timeline: 2, LSN: 0x30ff}} {
		if p.receive(2, cluster.Envelope{Flushed: &f}); p.latestTask(TaskAdmit) != nil {
			t.Fatalf("admitted by %+v", f)
		}
	}
	if p.receive(3, cluster.Envelope{Flushed: &cluster.Flushed{Epoch: 2, Timeline: 2, LSN: 0x3100}}); p.latestTask(TaskAdmit) == nil {
		t.Fatalf("not admitted; rule %s: %s", p.m.rule, p.m.decision.Why)
	}
}

// TestOldCopyStaysUntilTheNewStreams: the old data directory is deleted only when the new copy streams (PROTOCOL 8.5).
func TestOldCopyStaysUntilTheNewStreams(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	at := cluster.Position{Timeline: 2, LSN: 0x3000}
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Position: at, Port: 5432, Serving: true, Checkpoint: true}})
	l.finishTask(TaskLook, Result{Disk: cluster.DiskInterrupted})
	l.finishTask(TaskClone, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, Known: true, Position: at})
	l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	l.finishTask(TaskRecovery, Result{})
	for range 20 {
		l.now += 200 * time.Millisecond
		l.step(Observed{PG: Facts{Running: true, Position: at}})
	}
	if l.latestTask(TaskConfirmClone) != nil {
		t.Fatal("the old directory goes before the copy streams")
	}
	if l.step(Observed{PG: Facts{Running: true, Streaming: true, Position: at}}); l.latestTask(TaskConfirmClone) == nil {
		t.Fatalf("the old directory stays; rule %s: %s", l.m.rule, l.m.decision.Why)
	}
}

// TestAttachToTheElected: until the elected node is promoted, its history ends at the elected position. A node with more WAL
// has diverged (PROTOCOL 5.5.c).
func TestAttachToTheElected(t *testing.T) {
	st := healthyState()
	st.Phase, st.Epochs[1].Promoted = cluster.PhasePromoting, false
	elected := st.Epochs[1].Elected
	l := newHarness(t, 1, st, nil)
	l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 1, Known: true, Position: elected})
	l.grantLeases()
	l.finishTask(TaskRecovery, Result{})
	l.step(Observed{PG: Facts{Running: true, Position: elected}})
	l.finishTask(TaskCloseGate, Result{})
	for beyond, diverged := range []bool{false, true} {
		claim := elected
		claim.LSN += cluster.LSN(beyond)
		l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: claim}})
		l.finishTask(TaskCheckAttach, Result{})
		ok := l.sent(2, func(e cluster.Envelope) bool { return e.AttachOK != nil })
		no := l.sent(2, func(e cluster.Envelope) bool { return e.Diverged != nil && !e.Diverged.Retry })
		if (len(ok) == 0) != diverged || (len(no) == 1) != diverged {
			t.Errorf("claim %s, elected %s: %+v %+v", claim, elected, ok, no)
		}
	}
}

// TestReportAfterThePromise: a node reports nothing before its promise is durable (PROTOCOL 1.7, 4.3).
func TestReportAfterThePromise(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	reports := func() int { return len(l.sent(1, func(e cluster.Envelope) bool { return e.Report != nil })) }
	l.beginElection(cluster.CauseLeaseLapsed)
	if n := reports(); n != 0 {
		t.Fatalf("%d reports without a promise", n)
	}
	l.now += time.Second
	if l.step(Tick{}); reports() != 0 {
		t.Fatal("reported without a promise")
	}
	if l.step(PromiseSaved{Epoch: 3}); reports() != 1 {
		t.Fatalf("not reported; rule %s: %s", l.m.rule, l.m.decision.Why)
	}
}

// TestStandbyAhead: a standby with more WAL than the primary shows that the primary has lost some. A member of the durability
// set may be elected in its place. Any other standby has diverged, because the primary will write other bytes there (PROTOCOL
// 5.5.d, 11.1).
func TestStandbyAhead(t *testing.T) {
	ask := func(l *harness) (refused []cluster.Envelope) {
		l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: 0x3200}}})
		l.finishTask(TaskCheckAttach, Result{Flush: 0x3100})
		if l.sent(2, func(e cluster.Envelope) bool { return e.AttachOK != nil }) != nil {
			t.Fatal("attached")
		}
		return l.sent(2, func(e cluster.Envelope) bool { return e.Diverged != nil })
	}
	l := newPrimary(t)
	if d := ask(l); d != nil || l.m.node.down == nil {
		t.Errorf("one of the set: refused by %+v, given up for %+v", d, l.m.node.down)
	}
	l = newPrimary(t)
	l.st.D.Set = []cluster.Incarnation{1}
	d := ask(l)
	if len(d) != 1 || !d[0].Diverged.Gone || d[0].Diverged.Retry || l.m.node.down != nil {
		t.Errorf("one outside the set: refused by %+v, given up for %+v", d, l.m.node.down)
	}
}

// TestStandbyTooFarBack: a primary that was cloned has no history of older timelines, even where its first segment has their WAL. A standby
// on such a timeline could never stream from it, and is told to clone (PROTOCOL 5.5.c).
func TestStandbyTooFarBack(t *testing.T) {
	for oldest, gone := range map[cluster.Position]bool{{Timeline: 1, LSN: 0x100}: false, {Timeline: 2, LSN: 0x100}: true, {Timeline: 1, LSN: 0x101}: true} {
		l := newPrimary(t)
		l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 1, LSN: 0x100}}})
		l.finishTask(TaskCheckAttach, Result{Flush: 0x3100, Oldest: oldest})
		got := l.sent(2, func(e cluster.Envelope) bool { return e.AttachOK != nil || e.Diverged != nil })
		if len(got) != 1 || (got[0].Diverged != nil && got[0].Diverged.Gone) != gone || (got[0].AttachOK != nil) == gone {
			t.Errorf("oldest %s: answered %+v", oldest, got)
		}
	}
}

// TestHalfRecordIsNotSentOn: an upstream with half a record behind the fork lets nobody follow yet (PROTOCOL 5.5.i).
func TestHalfRecordIsNotSentOn(t *testing.T) {
	l := newPrimary(t)
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: 0x3000}}})
	l.finishTask(TaskCheckAttach, Result{HalfRecord: true})
	got := l.sent(2, func(e cluster.Envelope) bool { return e.AttachOK != nil || e.Diverged != nil })
	if len(got) != 1 || got[0].Diverged == nil || !got[0].Diverged.Retry {
		t.Errorf("answered %+v", got)
	}
}

// TestNewCopyLosesItsUpstream: the start of a new copy waits for WAL. It is given up when the primary has moved, or has let go (PROTOCOL 5.5.c).
func TestNewCopyLosesItsUpstream(t *testing.T) {
	for name, change := range map[string]func(*harness){
		"moved":    func(l *harness) { l.step(LinkUp{Inc: 1, Name: "a", Boot: bootOf(1), Out: true, Host: "elsewhere"}) },
		"detached": func(l *harness) { l.receive(1, cluster.Envelope{Detach: &cluster.Detach{Epoch: 2}}) },
	} {
		l := newHarness(t, 2, healthyState(), nil)
		l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Claim: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
		l.step(Tick{})
		if start := l.latestTask(TaskRecovery); start == nil || start.Host != "a" || l.latestTask(TaskKill) != nil {
			t.Fatalf("%s: started with %+v; rule %s", name, start, l.m.rule)
		}
		if change(l); l.latestTask(TaskKill) == nil {
			t.Errorf("%s: the start goes on", name)
		}
	}
}

// TestOrderAfterAFailedOne: an order fails because Postgres has ended. After the restart one new order is given, and it stays
// in force.
func TestOrderAfterAFailedOne(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	at := cluster.Position{Timeline: 2, LSN: 0x3000}
	start := func() {
		l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: at})
		l.finishTask(TaskRecovery, Result{})
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	}
	start()
	first := l.latestTask(TaskOrder)
	l.step(Exited{Why: "crashed"})
	l.step(Done{ID: first.ID, Err: errors.New("postgres is not running")})
	l.now += time.Minute
	l.step(Tick{})
	start()
	if o := l.latestTask(TaskOrder); o.ID == first.ID {
		t.Fatalf("not ordered again; rule %s: %s", l.m.rule, l.m.decision.Why)
	}
	l.finishTask(TaskOrder, Result{})
	if f := l.latestTask(TaskFence); f != nil {
		t.Fatalf("the new order is taken back; rule %s: %s", l.m.rule, l.m.decision.Why)
	}
}
