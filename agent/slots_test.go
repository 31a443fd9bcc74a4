// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestSlotTargetsOnStandbys: a standby advances its slots for the primary and for the members that follow the epoch. It
// keeps the slots of members that are away, diverged or in another epoch. A primary advances none, and a member that is
// being copied is not away (PROTOCOL 12.4).
func TestSlotTargetsOnStandbys(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	receiveStatus := func(i cluster.Incarnation, s cluster.Status) { l.receive(i, cluster.Envelope{Status: &s}) }
	check := func(what string, first, third cluster.SlotTarget) {
		t.Helper()
		first.Inc, third.Inc = 1, 3
		if got := l.m.slotTargets(); !slices.Equal(got, []cluster.SlotTarget{first, third}) {
			t.Errorf("%s: %+v", what, got)
		}
	}
	away, primary := cluster.SlotTarget{}, cluster.SlotTarget{Busy: true, End: 0x9000}
	check("no status received", away, away)
	at := cluster.Position{Timeline: 2, LSN: 0x9000}
	receiveStatus(1, cluster.Status{Epoch: 2, Known: true, Position: at})
	receiveStatus(3, cluster.Status{Epoch: 2, Known: true, Streaming: true, Position: cluster.Position{Timeline: 2, LSN: 0x8000}})
	check("all are healthy", primary, cluster.SlotTarget{Busy: true, End: 0x8000})
	for what, s := range map[string]cluster.Status{
		"it does not stream":           {Epoch: 2, Known: true, Position: at},
		"it is of another epoch":       {Epoch: 1, Known: true, Streaming: true, Position: at},
		"it does not know where it is": {Epoch: 2, Streaming: true, Position: at},
	} {
		receiveStatus(3, s)
		check(what, primary, away)
	}
	receiveStatus(3, cluster.Status{Epoch: 2, Copying: true})
	check("it is being copied", primary, cluster.SlotTarget{Busy: true})
	l.now += cluster.StatusFresh
	l.step(Tick{})
	check("all are silent", away, away)
	p := newPrimary(t)
	p.receive(2, cluster.Envelope{Status: &cluster.Status{Epoch: 2, Known: true, Streaming: true, Position: at}})
	if got := p.m.slotTargets(); got[0] != (cluster.SlotTarget{Inc: 2, Busy: true}) {
		t.Errorf("the primary's slots are moved by its WAL senders: %+v", got)
	}
}

// TestArchiveSlot: every node keeps the WAL that the backups lack, and releases what the serving primary reports as
// archived (PROTOCOL 19.1).
func TestArchiveSlot(t *testing.T) {
	last := func(l *harness) cluster.SlotTarget {
		all := l.m.slotTargets()
		return all[len(all)-1]
	}
	l := newHarness(t, 2, healthyState(), nil)
	l.m.opt.Archive = true
	receiveStatus := func(s cluster.Status) { l.receive(1, cluster.Envelope{Status: &s}) }
	there := &cluster.Archive{Until: 0x7000}
	for _, c := range []struct {
		what string
		s    cluster.Status
		want cluster.LSN
	}{
		{"it serves", cluster.Status{Epoch: 2, Serving: true, Archive: there}, 0x7000},
		{"it does not serve", cluster.Status{Epoch: 2, Archive: there}, 0},
		{"it is of an older epoch", cluster.Status{Epoch: 1, Serving: true, Archive: there}, 0},
		{"it reports no archive", cluster.Status{Epoch: 2, Serving: true}, 0},
	} {
		receiveStatus(c.s)
		if got := last(l); got != (cluster.SlotTarget{Archive: true, End: c.want}) {
			t.Errorf("%s: %+v", c.what, got)
		}
	}
	p := newPrimary(t)
	p.m.opt.Archive = true
	p.step(ArchiveSeen{Archive: *there})
	if got := last(p); got != (cluster.SlotTarget{Archive: true, End: 0x7000}) {
		t.Errorf("the primary: %+v", got)
	}
}

// TestNewCloneReportsCopying: until a new clone has streamed, its node reports that it is being copied, so that nobody
// deletes the WAL that it will ask for.
func TestNewCloneReportsCopying(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Serving: true, Checkpoint: true, Position: cluster.Position{Timeline: 2, LSN: 0x9000}}})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskEmpty})
	copying := func(what string, want bool) {
		t.Helper()
		if got := l.m.Status().Copying; got != want {
			t.Errorf("%s: copying is %t", what, got)
		}
	}
	if l.latestTask(TaskClone) == nil {
		t.Fatalf("no clone: %s", l.m.decision.Why)
	}
	copying("the clone runs", true)
	l.finishTask(TaskClone, Result{DiskTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x9000}})
	l.now += time.Second
	l.step(Tick{})
	copying("the copy has not streamed", true)
	l.m.pg.Running = true
	l.step(Observed{PG: Facts{Running: true, Streaming: true}})
	copying("it streams", false)
}

// TestConsumersWait: the consumers of logical slots wait for one standby, as commits do, and it is one that streams.
// When it disconnects, another one is chosen at once (PROTOCOL 12.8).
func TestConsumersWait(t *testing.T) {
	l := newPrimary(t)
	there := func(incs ...cluster.Incarnation) Observed {
		f := Facts{Running: true, ReadWrite: true}
		for _, i := range incs {
			l.receive(i, cluster.Envelope{Status: &cluster.Status{Epoch: 2, Known: true, Streaming: true}})
			f.Senders = append(f.Senders, cluster.Sender{App: cluster.SyncName(l.st.NameOf(i), i, 2), State: "streaming", Flush: 0x4000})
		}
		return Observed{PG: f}
	}
	expectAwaited := func(what string, seen Observed, want ...string) {
		t.Helper()
		l.finishTask(TaskMaintenance, Result{})
		l.all = nil
		l.step(seen)
		l.step(Tick{})
		h := l.latestTask(TaskMaintenance)
		if h == nil {
			t.Fatalf("%s: no maintenance task updates Postgres", what)
		}
		if !slices.Equal(h.Settings.Awaited, want) {
			t.Errorf("%s: consumers wait for %v, want %v", what, h.Settings.Awaited, want)
		}
	}
	if l.latestTask(TaskMaintenance) == nil {
		l.now += maintenanceInterval
		l.step(Tick{})
	}
	expectAwaited("both stream", there(2, 3), cluster.SlotName(2))
	expectAwaited("the one has gone", there(3), cluster.SlotName(3))
	expectAwaited("both have gone", there())
	again := there(2)
	again.PG.Senders[0].Flush = 0
	l.finishTask(TaskMaintenance, Result{})
	if l.step(again); !slices.Equal(l.m.settings().Awaited, nil) {
		t.Error("consumers count on a standby that has confirmed nothing")
	}
}

// TestSlotsSurvive follows a logical slot: the primary names it, a standby reports that it is not ready, and after the
// promotion the operator reads what is lost (PROTOCOL 12.7, 12.9).
func TestSlotsSurvive(t *testing.T) {
	p := newPrimary(t)
	p.now += maintenanceInterval
	p.step(Tick{})
	p.finishTask(TaskMaintenance, Result{Slots: []string{"good", "new"}, Ending: []string{"old"}, Advice: []string{"old ends"}})
	status := p.m.Status()
	if !slices.Equal(status.Slots, []string{"good", "new"}) || !slices.Equal(status.Ending, []string{"old"}) || !slices.Contains(status.Advice, "old ends") || status.CandidatePenalty() != 0 {
		t.Fatalf("the primary reports %+v", status)
	}

	l := newHarness(t, 2, healthyState(), nil)
	l.m.pg = Facts{Running: true, Streaming: true}
	status.Serving, status.Epoch = true, 2
	l.receive(1, cluster.Envelope{Status: &status})
	if got := l.m.slotsToCheck(false); !slices.Equal(got, status.Slots) {
		t.Fatalf("the standby checks %v", got)
	}
	l.m.recordSlots(false, Result{Unready: []string{"new"}, Advice: []string{"new is not ready"}})
	s := l.m.Status()
	if s.CandidatePenalty() != 1 || !slices.Contains(s.Advice, "new is not ready") || len(s.Slots) > 0 {
		t.Errorf("the standby reports %+v", s)
	}
	p.receive(2, cluster.Envelope{Status: &s})
	if got := p.m.slotsToCheck(true); !slices.Equal(got, []string{"new"}) {
		t.Errorf("the primary helps %v to be copied", got)
	}

	l.m.slots.recordPromotion(l.m.now)
	l.m.node.serving = true
	lost := func() string { return strings.Join(l.m.Status().Advice, "") }
	if got := l.m.Status(); !slices.Equal(got.Slots, []string{"good"}) || len(got.Unready) > 0 {
		t.Errorf("the new primary reports %+v: the others would stop copying", got)
	}
	if got := lost(); !strings.Contains(got, "old, new") {
		t.Errorf("the operator reads %q", got)
	}
	l.m.recordSlots(true, Result{Slots: []string{"good"}, Ending: []string{"new"}})
	if got := lost(); !strings.Contains(got, "primary: old.") {
		t.Errorf("one slot was made again: %q", got)
	}
	l.m.now += lostSlotAdviceTime + time.Second
	l.m.recordSlots(true, Result{Slots: []string{"good"}})
	if got := lost(); got != "" {
		t.Errorf("a day later: %q", got)
	}
}

// TestLeftSlots: a member gives a standby cluster's slot up only while its node has caught up with another member, which is
// present and current (PROTOCOL 23.16).
func TestLeftSlots(t *testing.T) {
	const slot = cluster.FollowSlotPrefix + "db1"
	p := newPrimary(t)
	p.m.pg.Senders = append(p.m.pg.Senders,
		cluster.Sender{App: slot, State: "streaming", Flush: 0x4000},
		cluster.Sender{App: cluster.FollowSlotPrefix + "behind", State: "catchup", Flush: 0x1000},
		cluster.Sender{App: cluster.FollowSlotPrefix + "silent", State: "streaming"},
		cluster.Sender{App: "of_a_user", State: "streaming", Flush: 0x4000})
	feeds := p.m.Status().Feeds
	if !slices.Equal(feeds, []string{slot}) {
		t.Fatalf("the primary feeds %v", feeds)
	}
	for what, c := range map[string]struct {
		status cluster.Status
		age    time.Duration
		want   []string
	}{
		"the primary":           {status: cluster.Status{Epoch: 2, Serving: true}, want: feeds},
		"a standby":             {status: cluster.Status{Epoch: 2, Streaming: true}, want: feeds},
		"a standby without WAL": {status: cluster.Status{Epoch: 2}},
		"a former primary":      {status: cluster.Status{Epoch: 1, Serving: true}},
		"a silent primary":      {status: cluster.Status{Epoch: 2, Serving: true}, age: 2 * cluster.StatusFresh},
	} {
		l := newHarness(t, 2, healthyState(), nil)
		c.status.Feeds = feeds
		l.receive(1, cluster.Envelope{Status: &c.status})
		l.m.now += c.age
		if got := l.m.slotsFedElsewhere(); !slices.Equal(got, c.want) {
			t.Errorf("fed by %s: it may drop %v, want %v", what, got, c.want)
		}
	}
}
