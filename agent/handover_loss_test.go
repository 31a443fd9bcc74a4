// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// advance lets time go by for a primary whose lease is renewed, whose standby b reports s, and whose Postgres is slow
// to list slots.
func (l *harness) advance(d time.Duration, s cluster.Status, slots Result) {
	s.Role, s.Epoch, s.Eligible, s.Streaming, s.Known = cluster.RoleFollowing, 2, true, true, true
	for end := l.now + d; l.now < end && l.latestTask(TaskSwitchover) == nil; l.now += 20 * time.Millisecond {
		l.receive(2, cluster.Envelope{Status: &s})
		l.observeSenders(2)
		if l.step(Tick{}); l.m.tasks.inBackground(TaskMaintenance) && l.now > l.m.maintenance.startedAt+4*minClientHold {
			l.finishTask(TaskMaintenance, slots)
		}
		for _, a := range slices.Backward(l.all) {
			if s, ok := a.(Send); ok && s.Env.Renew != nil {
				l.receive(2, cluster.Envelope{Grant: (*cluster.Grant)(s.Env.Renew)})
				break
			}
		}
	}
}

// TestSwitchoverKeepsSlots: each slot is created just before the request, so neither node knows it yet
// (PROTOCOL 10.1.g).
func TestSwitchoverKeepsSlots(t *testing.T) {
	none, cdc := []string{}, []string{"cdc"}
	for name, c := range map[string]struct {
		slots        Result
		first, later cluster.Status
		mayLose      bool
		refusal      string
	}{
		"no slots":                 {},
		"no failover slot":         {slots: Result{Ending: cdc}, refusal: "only on the primary, and would be lost: cdc"},
		"no failover slot, forced": {slots: Result{Ending: cdc}, mayLose: true},
		"never synchronized":       {slots: Result{Slots: cdc}, first: cluster.Status{Synced: none}, later: cluster.Status{Synced: none}, refusal: "b has not synchronized"},
		"not synchronized, forced": {slots: Result{Slots: cdc}, first: cluster.Status{Synced: none}, later: cluster.Status{Synced: none}, mayLose: true},
		"synchronized later":       {slots: Result{Slots: cdc}, first: cluster.Status{Synced: none}, later: cluster.Status{Synced: cdc}},
	} {
		t.Run(name, func(t *testing.T) {
			l := newPrimary(t)
			l.advance(maintenanceInterval+maintenanceInterval/2, c.first, Result{Decoding: true})
			l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b", MayLoseSlots: c.mayLose}})
			l.finishTask(TaskCheckpoint, Result{})
			c.slots.Decoding = true
			l.advance(targetCatchUpTimeout+time.Second, c.first, c.slots)
			if waits := len(c.first.Synced) < len(c.later.Synced); waits && (l.latestTask(TaskSwitchover) != nil || !l.m.Service().Writes) {
				t.Fatal("clients are not served until the slot is synchronized")
			}
			l.advance(slotSyncWait, c.later, c.slots)
			if stopped := l.latestTask(TaskSwitchover) != nil; stopped != (c.refusal == "") {
				t.Fatalf("Postgres is stopped: %t; answers: %+v", stopped, l.answers())
			}
			if c.refusal == "" {
				if givesUp := l.latestTask(TaskSwitchover).GiveUpSlots; givesUp != c.mayLose {
					t.Errorf("the next primary is to have no placeholders: %t", givesUp)
				}
				return
			}
			got := l.answers()[0]
			if got.OK || !strings.Contains(got.Msg, c.refusal) || !strings.HasSuffix(got.Msg, "--may-lose-slots"+cluster.NothingDoneSuffix) || !l.m.Service().Writes {
				t.Errorf("%+v, and gateways receive %+v", got, l.m.Service())
			}
		})
	}
}

// TestStandbyNamesSyncedSlots: it names only slots that it has checked.
func TestStandbyNamesSyncedSlots(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	if got := l.m.Status().Synced; got == nil || len(got) > 0 {
		t.Errorf("before its first check: %#v", got)
	}
	l.m.onMaintenanceDone(&runningTask{Slots: []string{"good", "new"}}, Done{Result: Result{Unready: []string{"new"}}})
	if got := l.m.Status().Synced; !slices.Equal(got, []string{"good"}) {
		t.Errorf("it reports %v", got)
	}
	if l.m.resetRunState(); len(l.m.Status().Synced) > 0 {
		t.Error("it vouches for slots that a rewind or clone may have removed")
	}
}
