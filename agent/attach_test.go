// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestSyncNameHasEpoch: a standby that attaches receives the name that the primary lists in this epoch. An answer from
// an older epoch sets no upstream (PROTOCOL 3.1.b, 3.1.c).
func TestSyncNameHasEpoch(t *testing.T) {
	l := newPrimary(t)
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: 0x3000}}})
	l.finishTask(TaskCheckAttach, Result{Flush: 0x3100})
	got := l.sent(2, func(e cluster.Envelope) bool { return e.AttachOK != nil })
	if start := l.latestTask(TaskStartPrimary).Settings; len(start.Names) == 0 || start.K != 1 {
		t.Fatalf("started with the list %v", start.Names) // an empty one holds no commit (3.1.e)
	}
	if len(got) != 1 || !slices.Contains(l.m.settings().Names, got[0].AttachOK.App) || got[0].AttachOK.App != cluster.SyncName("b", 2, 2) {
		t.Fatalf("sent %+v, listed %v", got, l.m.settings().Names)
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
	before := f.latestTask(TaskSetUpstream).ID
	f.apply(cluster.Command{Elect: &cluster.Elect{Epoch: 3, Election: f.st.Election.Index, Candidate: 3, Reports: reports, Wait: cluster.WaitLease, Rule: "F250"}})
	f.receive(3, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	if o := f.latestTask(TaskSetUpstream); o.ID != before {
		t.Fatalf("upstream set by an answer from epoch 2: %+v", o)
	}
	f.receive(3, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 3, Timeline: 4, Port: 5432, App: "b.e3"}})
	if o := f.latestTask(TaskSetUpstream); o.ID == before || o.App != "b.e3" || o.Host != "c" {
		t.Fatalf("rule %s, upstream task %+v", f.m.decision.rule, o)
	}
}

// TestAttachToTheElected: until the elected node is promoted, its history ends at the elected position. A node with
// more WAL has diverged (PROTOCOL 5.5.c).
func TestAttachToTheElected(t *testing.T) {
	st := healthyState()
	st.Phase, st.Epochs[1].Promoted = cluster.PhasePromoting, false
	elected := st.Epochs[1].Elected
	l := newHarness(t, 1, st, nil)
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 1, Known: true, Position: elected})
	l.grantLeases()
	l.finishTask(TaskStartStandby, Result{})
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

// TestStandbyAhead: a standby with more WAL than the primary shows that the primary has lost some. A member of the
// durability set may be elected in its place. Any other standby has diverged, because the primary will write other
// bytes there (PROTOCOL 5.5.d, 11.1).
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
		t.Errorf("one of the set: refused by %+v, steps down for %+v", d, l.m.node.down)
	}
	l = newPrimary(t)
	l.st.D.Set = []cluster.Incarnation{1}
	d := ask(l)
	if len(d) != 1 || !d[0].Diverged.Gone || d[0].Diverged.Retry || l.m.node.down != nil {
		t.Errorf("one outside the set: refused by %+v, steps down for %+v", d, l.m.node.down)
	}
}

// TestStandbyTooFarBack: a primary that was cloned has no history of older timelines, even where its first segment has
// their WAL. A standby on such a timeline could never stream from it, and is told to clone (PROTOCOL 5.5.c).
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

// TestPartialRecordIsNotStreamed: an upstream with a partial record after the fork accepts no standby yet
// (PROTOCOL 5.5.i).
func TestPartialRecordIsNotStreamed(t *testing.T) {
	l := newPrimary(t)
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: 0x3000}}})
	l.finishTask(TaskCheckAttach, Result{HalfRecord: true})
	got := l.sent(2, func(e cluster.Envelope) bool { return e.AttachOK != nil || e.Diverged != nil })
	if len(got) != 1 || got[0].Diverged == nil || !got[0].Diverged.Retry {
		t.Errorf("answered %+v", got)
	}
}

// TestPlugBeforeAttach: before others follow an elected node that is not promoted yet, stubs make sure that it can only
// take the epoch's timeline (PROTOCOL 5.6.b).
func TestPlugBeforeAttach(t *testing.T) {
	st := healthyState()
	st.Phase, st.Epochs[1].Promoted = cluster.PhasePromoting, false
	l := newHarness(t, 1, st, nil)
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 1, Known: true, Position: st.Epochs[1].Elected})
	l.grantLeases()
	l.finishTask(TaskStartStandby, Result{})
	if r := l.latestTask(TaskStartStandby); r.Parent != 1 || r.Timeline != 2 {
		t.Errorf("started without stubs for the numbers between its own and the epoch's timeline: %+v", r)
	}
	l.step(Observed{PG: Facts{Running: true, Position: st.Epochs[1].Elected}})
	if l.latestTask(TaskCloseGate) != nil {
		l.finishTask(TaskCloseGate, Result{})
	}
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: st.Epochs[1].Elected}})
	if v := l.latestTask(TaskCheckAttach); v == nil || v.Parent != 1 || v.Timeline != 2 {
		t.Errorf("answered without the stubs: %+v", v)
	}
	// It has left recovery already, perhaps because somebody promoted it onto another timeline.
	granted := func(e cluster.Envelope) bool { return e.AttachOK != nil }
	l.finishTask(TaskCheckAttach, Result{Flush: st.Epochs[1].Elected.LSN + 100})
	if l.sent(2, granted) != nil {
		t.Error("allowed to attach to a Postgres that left recovery unseen")
	}
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: st.Epochs[1].Elected}})
	l.finishTask(TaskCheckAttach, Result{})
	if l.sent(2, granted) == nil {
		t.Error("not allowed to attach before the promotion")
	}
	// The node sees that Postgres has left recovery without its promotion. It kills it, and nobody attaches until it is
	// gone.
	l.receive(2, cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: st.Epochs[1].Elected}})
	l.step(Observed{PG: Facts{Running: true, ReadWrite: true, Position: cluster.Position{Timeline: 3, LSN: 0x1100}}})
	l.finishTask(TaskCheckAttach, Result{Flush: st.Epochs[1].Elected.LSN})
	if got := l.sent(2, granted); got != nil {
		t.Error("allowed to attach to a Postgres that somebody promoted")
	}
}
