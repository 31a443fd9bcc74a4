// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestFlushCountsOnlyInItsEpoch: a standby reports its flush position only to the primary that its upstream file names,
// and there it counts only on the epoch's timeline (PROTOCOL 5.7.c).
func TestFlushCountsOnlyInItsEpoch(t *testing.T) {
	reported := func(l *harness) bool {
		l.step(FlushSeen{Position: cluster.Position{Timeline: 2, LSN: 0x3200}})
		return l.sent(1, func(e cluster.Envelope) bool { return e.Flushed != nil }) != nil
	}
	l := newStandby(t)
	if !reported(l) {
		t.Fatal("the flush position is not reported")
	}
	if l.beginElection(cluster.CauseLeaseLapsed); reported(l) {
		t.Error("reported after the election began")
	}
	parked := newHarness(t, 2, healthyState(), nil)
	if reported(parked) {
		t.Error("reported while the upstream is parked")
	}

	p := newHarness(t, 1, healthyState(), func(o *Options) { o.LastServed = true })
	p.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	p.grantLeases()
	p.finishTask(TaskStartPrimary, Result{Flush: 0x3100})
	p.observeSenders(2, 3) // the positions of the WAL senders prove nothing
	for _, f := range []cluster.Flushed{{Epoch: 2, Timeline: 1, LSN: 0x9000}, {Epoch: 1, Timeline: 2, LSN: 0x9000}, {Epoch: 2, Timeline: 2, LSN: 0x30ff}} {
		if p.receive(2, cluster.Envelope{Flushed: &f}); p.latestTask(TaskAdmit) != nil {
			t.Fatalf("admitted by %+v", f)
		}
	}
	if p.receive(3, cluster.Envelope{Flushed: &cluster.Flushed{Epoch: 2, Timeline: 2, LSN: 0x3100}}); p.latestTask(TaskAdmit) == nil {
		t.Fatalf("not admitted; rule %s: %s", p.m.decision.rule, p.m.decision.Why)
	}
}

// TestAdmissionRecordsTimings: the record of a change of primary has the durations of its steps (I10).
func TestAdmissionRecordsTimings(t *testing.T) {
	l := newPrimary(t)
	for _, a := range l.all {
		if p, ok := a.(Propose); ok && p.Command.Admitted != nil {
			var names []string
			for _, d := range p.Command.Admitted.Timings {
				names = append(names, d.Name)
			}
			if p.Command.Admitted.From != 1 || !slices.Contains(names, string(TaskStartPrimary)) || !slices.Contains(names, string(TaskAdmit)) {
				t.Fatalf("%+v", p.Command.Admitted)
			}
			return
		}
	}
	t.Fatal("the admission is not recorded")
}
