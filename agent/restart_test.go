// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func (l *harness) giveTurn(to cluster.Incarnation) {
	l.apply(l.st.NextRestartStep(cluster.RestartStep{Begin: true}))
	l.apply(l.st.NextRestartStep(cluster.RestartStep{Node: to}))
}

func (l *harness) lastAnswer() cluster.Response {
	l.t.Helper()
	all := l.answers()
	if len(all) == 0 {
		l.t.Fatal("there is no answer")
	}
	return all[len(all)-1]
}

func TestRestartRequest(t *testing.T) {
	l := newStreamingNode(t, 2, nil)
	if got := l.request(cluster.OpRestart, "x"); !strings.Contains(got, "x is not a member") {
		t.Errorf("an unknown node: %q", got)
	}
	if got := l.request(cluster.OpRestart, ""); got != "" {
		t.Fatalf("answered before its end: %q", got)
	}
	l.apply(*l.proposed(func(c cluster.Command) bool { return c.Restart != nil }))
	l.step(Requested{Request: cluster.Request{ID: 2, Op: cluster.OpRestart, Cancel: true}})
	l.apply(*l.proposed(func(c cluster.Command) bool { return c.Restart != nil && !c.Restart.Begin }))
	if all := l.answers(); len(all) != 2 || all[0].OK || !all[1].OK {
		t.Errorf("the restart has to fail, and its cancellation to succeed: %+v", all)
	}

	l.receive(3, cluster.Envelope{Status: &cluster.Status{Config: &cluster.ConfigStatus{Held: []string{"huge_pages"}}}})
	if got := l.request(cluster.OpRestart, ""); !strings.Contains(got, "huge_pages") || !strings.HasSuffix(got, cluster.NothingDoneSuffix) {
		t.Errorf("while a node holds a value back: %q", got)
	}
}

func TestIncompleteRestartFails(t *testing.T) {
	l := newStreamingNode(t, 2, nil)
	l.request(cluster.OpRestart, "")
	l.apply(*l.proposed(func(c cluster.Command) bool { return c.Restart != nil }))
	l.apply(l.st.NextRestartStep(cluster.RestartStep{}))
	if all := l.answers(); len(all) != 0 {
		t.Fatalf("answered before the last status could arrive: %+v", all)
	}
	l.now += cluster.StatusFresh
	l.step(Tick{})
	if a := l.lastAnswer(); a.OK || !strings.Contains(a.Msg, "Not restarted") {
		t.Errorf("although nodes were left out: %+v", a)
	}
}

func TestStandbyRestartsOnce(t *testing.T) {
	l := newStandby(t)
	l.step(ConfigSeen{Status: &cluster.ConfigStatus{Version: 1, Pending: []string{"shared_buffers"}}})
	l.giveTurn(2)
	l.finishTask(TaskStop, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	l.all = l.out
	l.finishTask(TaskStartStandby, Result{})
	if s := l.m.Status(); l.latestTask(TaskStop) != nil || s.Started != l.idx || !s.Config.Unsent {
		t.Errorf("started at %d of %d, %+v; a second stop: %v", s.Started, l.idx, s.Config, l.latestTask(TaskStop))
	}
}

func TestPrimaryRestart(t *testing.T) {
	for _, lowers := range []bool{false, true} {
		l := newPrimary(t)
		l.observeSenders(2, 3)
		l.step(ConfigSeen{Status: &cluster.ConfigStatus{Version: 1, Lowers: lowers}})
		l.giveTurn(1)
		l.finishTask(TaskCheckpoint, Result{})
		if !l.m.Service().Holds {
			t.Fatal("gateways do not hold their clients")
		}
		l.now += minClientHold
		l.step(Tick{})
		l.all = l.out
		l.finishTask(TaskSwitchover, Result{Known: true, DiskTL: 2, Position: cluster.Position{Timeline: 2, LSN: 0x3200}})
		if inPlace := l.latestTask(TaskStartPrimary) != nil; inPlace != lowers || (l.m.node.down == nil) != lowers {
			t.Errorf("a limit to lower: %t; it restarts in place: %t, and steps down: %+v", lowers, inPlace, l.m.node.down)
		}
		if lowers {
			l.finishTask(TaskStartPrimary, Result{Flush: 0x3300})
			l.receive(2, cluster.Envelope{Flushed: &cluster.Flushed{Epoch: 2, Timeline: 2, LSN: 0x3300}})
			l.finishTask(TaskAdmit, Result{})
			if c := l.proposed(isResumed); c == nil || c.Resumed.Cause != cluster.PostgresRestarted {
				t.Errorf("the history does not get the outage: %+v", c)
			}
		}
	}
}

// TestRestartKeepsNewFailoverSlot: a standby that has not heard of a slot yet does not call it unready, but lacks it all
// the same (PROTOCOL 22.3).
func TestRestartKeepsNewFailoverSlot(t *testing.T) {
	l := newPrimary(t)
	l.m.recordSlots(true, Result{Slots: []string{"cdc"}})
	for _, synced := range [][]string{{}, {"cdc"}} {
		l.receive(2, cluster.Envelope{Status: &cluster.Status{Epoch: 2, Eligible: true, Synced: synced}})
		l.m.restart.stepAt = l.now
		l.m.st.Restart = &cluster.RollingRestart{}
		if inPlace := l.m.restart.mustRestartInPlace(2); inPlace != (len(synced) == 0) {
			t.Errorf("the target has %v, and the primary restarts in place: %t", synced, inPlace)
		}
	}
}

func TestScheduledSwitchover(t *testing.T) {
	const at = 1766511120000
	l := newPrimary(t)
	isSchedule := func(c cluster.Command) bool { return c.Schedule != nil }
	l.step(Requested{Request: cluster.Request{ID: 7, Op: cluster.OpSwitchover, Target: "c", At: at}})
	l.apply(*l.proposed(isSchedule))
	if a := l.lastAnswer(); !a.OK || !strings.Contains(a.Msg, "2025-12-23 17:32:00 UTC") {
		t.Fatalf("%+v", a)
	}
	l.observeSenders(2, 3)
	if l.step(WallClock{UnixMS: at - 1}); l.m.handover.active() {
		t.Fatal("it began early")
	}
	if l.step(WallClock{UnixMS: at}); !l.m.handover.active() || l.m.handover.target != 3 {
		t.Errorf("it has not begun: %+v", l.m.handover)
	}

	l = newPrimary(t) // no standby streams
	l.apply(cluster.Command{Schedule: &cluster.Schedule{Next: &cluster.ScheduledSwitchover{ID: 7, At: at, From: 1}}})
	l.step(WallClock{UnixMS: at})
	l.step(WallClock{UnixMS: at + time.Hour.Milliseconds()})
	if c := l.proposed(isSchedule); c == nil || !strings.Contains(c.Schedule.Outcome, "no standby can take over") {
		t.Errorf("it is not dropped with its reason: %+v", c)
	}
	l.step(Requested{Request: cluster.Request{ID: 8, Op: cluster.OpSwitchover, Cancel: true}})
	l.apply(*l.proposed(isSchedule))
	if a := l.lastAnswer(); !a.OK || l.st.Scheduled != nil {
		t.Errorf("it is not cancelled: %+v", a)
	}
}

// TestSwitchoverOutlastsSlowElection: once the primary has stopped, the operator's own timeout decides.
func TestSwitchoverOutlastsSlowElection(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.request(cluster.OpSwitchover, "b")
	l.finishTask(TaskCheckpoint, Result{})
	l.now += minClientHold
	l.step(Tick{})
	l.finishTask(TaskSwitchover, Result{Known: true, DiskTL: 2, Position: cluster.Position{Timeline: 2, LSN: 0x3200}})
	l.beginElection(cluster.CauseSwitchover)
	l.now += time.Minute
	if l.step(Tick{}); len(l.answers()) > 0 {
		t.Errorf("it gave up: %+v", l.answers())
	}
}

func TestReinit(t *testing.T) {
	l := newStandby(t)
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Epoch: 2, Serving: true, Checkpoint: true}})
	if got := l.request(cluster.OpReinit, "a"); !strings.Contains(got, "is the primary") {
		t.Errorf("the primary: %q", got)
	}
	if got := l.request(cluster.OpReinit, "b"); !strings.Contains(got, "commits would wait") || l.latestTask(TaskStop) != nil {
		t.Errorf("the only standby that streams: %q", got)
	}
	l.receive(3, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Streaming: true}})
	l.request(cluster.OpReinit, "b")
	end := cluster.Position{Timeline: 2, LSN: 0x3000}
	l.finishTask(TaskStop, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: end})
	if c := l.latestTask(TaskClone); c == nil || c.GivenUp || c.Floor != end {
		t.Errorf("the clone: %+v", c)
	}
	during := l.m.Status().DataCopy
	if l.finishTask(TaskClone, Result{DiskTL: 2}); during != 1 || l.m.Status().DataCopy != 2 {
		t.Errorf("it reports copy %d during the clone, and %d after it", during, l.m.Status().DataCopy)
	}
}

// TestReinitBesideWitness: commits need the only standby, so the operator has to accept that they wait.
func TestReinitBesideWitness(t *testing.T) {
	for name, c := range map[string]struct{ accepted, broken, async, cloned bool }{
		"it streams":         {},
		"accepted":           {accepted: true, cloned: true},
		"it does not stream": {broken: true, cloned: true},
		"async":              {async: true, cloned: true},
	} {
		st := healthyState()
		st.Members[2].Witness, st.D.Set = true, st.D.Set[:2]
		if c.async {
			st.D.Mode = cluster.ModeAsync
		}
		l := newHarness(t, 2, st, nil)
		l.followA()
		l.step(Observed{PG: Facts{Running: true, Streaming: !c.broken, Position: cluster.Position{Timeline: 2, LSN: 0x3000}}})
		l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Epoch: 2, Serving: true, Checkpoint: true}})
		l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpReinit, Target: "b", MayLose: true, MayStopWrites: c.accepted}})
		if a := l.lastAnswer(); a.OK != c.cloned || (l.latestTask(TaskStop) != nil) != c.cloned || !a.OK && !strings.Contains(a.Msg, "--may-stop-writes") {
			t.Errorf("%s: %+v", name, a)
		}
	}
}
