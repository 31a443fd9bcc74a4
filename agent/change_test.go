// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

var (
	upgradeRequest = cluster.Request{ID: 1, Op: cluster.OpUpgrade}
	restoreRequest = cluster.Request{ID: 1, Op: cluster.OpRestore, RestoreTo: "latest", MayLose: true}
)

func withRequest(r cluster.Request) situation {
	return func(l *harness) { l.step(Requested{Request: r}) }
}

// changes bring each change about on the serving primary. None runs a foreground task, which would hold jobs up by itself.
var changes = map[change]situation{
	noChange: func(*harness) {},
	changeOfPrimary: func(l *harness) {
		l.m.handover.awaitElection(l.m, handoverOrder{kind: handoverByElection})
	},
	changeStop: func(l *harness) {
		l.m.stop.begun, l.m.stop.at = true, l.now
		l.m.stop.exited = true // so that the stop takes no further step
	},
	changeUpgrade: withRequest(upgradeRequest),
	changeRestore: withRequest(restoreRequest),
	changeRestart: func(l *harness) { l.apply(l.st.NextRestartStep(cluster.RestartStep{Begin: true})) },
	changeOfDurability: func(l *harness) {
		l.m.node.retryAt = l.now + time.Hour // so that no TaskSettle begins
		withState(func(s *cluster.State) { s.Pending = new(s.D) })(l)
	},
}

// TestWhoWaitsForWhom has each job meet each change (PROTOCOL 10.9).
func TestWhoWaitsForWhom(t *testing.T) {
	const at = 5000
	handsOver := func(l *harness, kind handoverKind) bool { return l.m.handover.active() && l.m.handover.kind == kind }
	begins := func(r cluster.Request) func(*harness) (bool, string) {
		r.ID = 2
		return func(l *harness) (bool, string) {
			withRequest(r)(l)
			if attempt := l.m.upgrade.attempt.request; attempt != nil && attempt.ID == r.ID {
				return true, ""
			}
			return false, l.lastAnswer().Msg
		}
	}
	stops := func(kind handoverKind, lastStep situation) func(*harness) (bool, string) {
		return func(l *harness) (bool, string) {
			lastStep(l)
			return handsOver(l, kind), l.m.upgrade.attempt.failed
		}
	}

	for name, job := range map[string]struct {
		prepare  situation
		try      func(*harness) (goesOn bool, why string)
		waitsFor change
		skips    change // these cannot begin once it is prepared
		silent   change // it does not name these
	}{
		"a scheduled switchover": {
			prepare: withState(func(s *cluster.State) { s.Scheduled = &cluster.ScheduledSwitchover{ID: 7, At: at, From: 1} }),
			try: func(l *harness) (bool, string) {
				l.step(WallClock{UnixMS: at})
				return handsOver(l, handoverScheduled), l.m.schedule.refusal
			},
			waitsFor: changeOfPrimary | changeStop | changeUpgrade | changeRestore | changeRestart,
			silent:   changeOfPrimary,
		},
		"the primary's restart": {
			try: func(l *harness) (bool, string) {
				if !l.st.Restarting() {
					changes[changeRestart](l)
				}
				l.apply(l.st.NextRestartStep(cluster.RestartStep{Node: 1}))
				return handsOver(l, handoverForRestart), ""
			},
			waitsFor: changeOfPrimary | changeStop | changeUpgrade | changeRestore,
			silent:   ^noChange,
		},
		"a new upgrade": {
			try:      begins(upgradeRequest),
			waitsFor: changeOfPrimary | changeStop | changeUpgrade | changeRestore | changeRestart,
		},
		"a new restore": {
			try:      begins(restoreRequest),
			waitsFor: changeOfPrimary | changeStop | changeUpgrade | changeRestore,
		},
		"the stop for an upgrade": {
			prepare: func(l *harness) {
				l.m.image.checkedAsPrimary = true
				l.passDryRun()
			},
			try:      stops(handoverForUpgrade, withNewDirectory),
			waitsFor: changeOfPrimary | changeStop,
			skips:    changeUpgrade | changeRestore,
		},
		"the stop for a restore": {
			prepare:  withRequest(restoreRequest),
			try:      stops(handoverForRestore, withAnswer(done(""))),
			waitsFor: changeOfPrimary | changeStop,
			skips:    changeUpgrade | changeRestore,
		},
		"a repair": {
			try: func(l *harness) (bool, string) {
				withStatus(2, cluster.Status{Epoch: 2, Eligible: true, Streaming: true, Repair: cluster.Repair{Clean: true}})(l)
				l.step(ScrubSeen{Damage: damagedPage.Damage})
				return handsOver(l, handoverForDamage), l.m.repair.blocker
			},
			waitsFor: ^noChange,
			silent:   changeOfPrimary,
		},
	} {
		for other, bringAbout := range changes {
			if other&job.skips != 0 {
				continue
			}
			t.Run(name+" meets "+changeNames[other], func(t *testing.T) {
				l := newPrimary(t)
				withImages(18)(l)
				if job.prepare != nil {
					job.prepare(l)
				}
				bringAbout(l)
				if got := l.m.changeUnderWay(job.skips); got != other {
					t.Fatalf("under way is %q", changeNames[got])
				}
				goesOn, why := job.try(l)
				if mustWait := other&job.waitsFor != 0; goesOn == mustWait {
					t.Fatalf("it goes on: %t (%q)", goesOn, why)
				}
				if !goesOn && other&job.silent == 0 && !strings.Contains(why, other.inProgress()) {
					t.Errorf("the reason is %q", why)
				}
			})
		}
	}
}

// TestStandbyKnowsOfChanges: its repair waits for what the primary leads, and for an election.
func TestStandbyKnowsOfChanges(t *testing.T) {
	for want, bringAbout := range map[change]situation{
		changeUpgrade:  withStatus(1, cluster.Status{Epoch: 2, Serving: true, Upgrading: "c checks its settings"}),
		changeRestore:  withStatus(1, cluster.Status{Epoch: 2, Serving: true, Restoring: "waiting for c"}),
		changeElection: withElection(cluster.CauseTimeout),
	} {
		l := newStandby(t)
		bringAbout(l)
		l.step(ScrubSeen{Damage: damagedPage.Damage})
		if !strings.Contains(l.m.repair.blocker, changeNames[want]+" is in progress") {
			t.Errorf("during %s: %q", changeNames[want], l.m.repair.blocker)
		}
	}
}

// TestScheduledSwitchoverOutlastsItsWindow: one that has begun in time is not dropped.
func TestScheduledSwitchoverOutlastsItsWindow(t *testing.T) {
	const at = 5000
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.apply(cluster.Command{Schedule: &cluster.Schedule{Next: &cluster.ScheduledSwitchover{ID: 7, At: at, From: 1}}})
	if l.step(WallClock{UnixMS: at}); !l.m.handover.active() {
		t.Fatal("it has not begun")
	}
	actions := l.step(WallClock{UnixMS: at + 2*cluster.ScheduleWindow.Milliseconds()})
	if slices.ContainsFunc(actions, func(a Action) bool { p, ok := a.(Propose); return ok && p.Command.Schedule != nil }) {
		t.Errorf("it is dropped: %+v", actions)
	}
}
