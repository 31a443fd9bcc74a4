// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestLongUpgradeDryRun: a dry run reads all data, which takes hours for a large database. The standby gets that time, and
// the primary continues the upgrade afterwards (PROTOCOL 20.4).
func TestLongUpgradeDryRun(t *testing.T) {
	const takes = 2 * time.Hour
	ask := cluster.Request{ID: 1, Op: cluster.OpDryRunUpgrade}
	standby := newStandby(t)
	standby.receive(1, cluster.Envelope{Request: &ask})
	if task := standby.latestTask(TaskDryRunUpgrade); task == nil || task.Limit <= takes {
		t.Errorf("the standby does not allow %s for the dry run: %+v", takes, task)
	}

	l := newPrimary(t)
	l.observeSenders(2, 3)
	facts := l.m.pg
	facts.Image, facts.Data = 18, 17
	l.m.image.checkedAsPrimary = true
	second := func() {
		l.all = nil // else all old requests for a lease would be answered again
		l.now += time.Second
		l.step(Tick{})
		l.grantLeases()
		l.step(Observed{PG: facts})
		for _, i := range []cluster.Incarnation{2, 3} {
			l.receive(i, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true, Image: 18}})
		}
	}
	second()
	l.step(Requested{Request: cluster.Request{ID: ask.ID, Op: cluster.OpUpgrade}})
	l.finishTask(TaskInitUpgradeTarget, Result{})
	checker := l.m.upgrade.attempt.dryRunNode
	l.receive(checker, cluster.Envelope{Response: &cluster.Response{ID: ask.ID, OK: true}})
	if l.m.upgrade.attempt.dryRunNode == checker || l.m.upgrade.attempt.phase != upgradeDryRun {
		t.Fatal("only one standby is asked")
	}
	for began := l.now; l.now < began+takes; second() {
		if l.m.upgradeProgress() == "" {
			t.Fatalf("the primary has given up after %s: %s", l.now-began, l.m.upgrade.attempt.failed)
		}
	}
	l.receive(l.m.upgrade.attempt.dryRunNode, cluster.Envelope{Response: &cluster.Response{ID: ask.ID, OK: true}})
	l.finishTask(TaskInitUpgradeTarget, Result{})
	if l.m.handover.kind != handoverForUpgrade {
		t.Errorf("the upgrade does not continue: %s", l.m.upgrade.attempt.failed)
	}
}

// newPrimaryWithNewImage has data of Postgres 17, and like its standbys b and c an image of 18. b streams in any case.
func newPrimaryWithNewImage(t *testing.T, cStreams bool) *harness {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	facts := l.m.pg
	facts.Image, facts.Data = 18, 17
	l.step(Observed{PG: facts})
	for _, i := range []cluster.Incarnation{2, 3} {
		l.receive(i, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: cStreams || i == 2, Known: true, Image: 18}})
	}
	return l
}

// TestUpgradeNeedsAllStandbys: a standby that does not follow could neither take over nor keep the old data.
func TestUpgradeNeedsAllStandbys(t *testing.T) {
	for _, streams := range []bool{true, false} {
		l := newPrimaryWithNewImage(t, streams)
		if why := l.m.whyNotUpgrade(); strings.Contains(why, "c does not follow") == streams {
			t.Errorf("c streams: %t; the upgrade is refused with %q", streams, why)
		}
	}
}

// TestNoUpgradeOutOfOrder: the new data would record the collations of the image, and nothing would report the indexes
// any more.
func TestNoUpgradeOutOfOrder(t *testing.T) {
	l := newPrimary(t)
	l.m.pg.Image, l.m.pg.Data, l.m.image.indexCheck = 18, 17, cluster.IndexCheckFailed
	if why := l.m.whyNotUpgrade(); !strings.Contains(why, "indexes") {
		t.Errorf("the upgrade is refused with %q", why)
	}
}

// TestUpgradeAwaitsIndexCheck: the check begins seconds after a change of image, and so does an upgrade by the manual.
func TestUpgradeAwaitsIndexCheck(t *testing.T) {
	for _, result := range []cluster.IndexCheck{cluster.IndexCheckPassed, cluster.IndexCheckFailed} {
		l := newPrimaryWithNewImage(t, true)
		l.m.image.indexCheck = cluster.IndexCheckPending
		attempt := &l.m.upgrade.attempt
		l.passDryRun()
		if progress := l.m.upgradeProgress(); !strings.Contains(progress, "checks its indexes") {
			t.Fatalf("after the dry run, the progress is %q and the failure %q", progress, attempt.failed)
		}
		l.m.image.checkedAsPrimary, l.m.image.indexCheck = true, result
		l.step(Tick{})
		goesOn := attempt.phase == upgradeInitTarget
		if goesOn != (result == cluster.IndexCheckPassed) || goesOn == strings.Contains(attempt.failed, "indexes") {
			t.Errorf("the indexes are %s: the upgrade goes on: %t; its failure is %q", result, goesOn, attempt.failed)
		}
	}
}

// TestUpgradeAnswers: the answer depends on the data that is in use when a primary serves again, however many epochs
// that took.
func TestUpgradeAnswers(t *testing.T) {
	const old, upgraded = 7, 8
	up, undo, finish := cluster.Request{}, cluster.Request{Undo: true, MayLose: true}, cluster.Request{Finish: true}
	root, back, plain := cluster.EpochRecord{Root: true}, cluster.EpochRecord{Root: true, Lossy: true}, cluster.EpochRecord{}
	for name, c := range map[string]struct {
		request cluster.Request
		epochs  []cluster.EpochRecord
		primary cluster.Incarnation // 3 keeps the old data
		system  cluster.SystemID
		ok      bool
	}{
		"upgraded":                        {up, []cluster.EpochRecord{root}, 2, upgraded, true},
		"given up":                        {up, []cluster.EpochRecord{plain}, 2, old, false},
		"upgraded, and then a failover":   {up, []cluster.EpochRecord{root, plain}, 2, upgraded, true},
		"upgraded, and undone at once":    {up, []cluster.EpochRecord{root, back}, 3, old, false},
		"undone":                          {undo, []cluster.EpochRecord{back}, 3, old, true},
		"the keeper wins with new data":   {undo, []cluster.EpochRecord{plain}, 3, upgraded, false},
		"undone, and then a failover":     {undo, []cluster.EpochRecord{back, plain}, 2, old, true},
		"finished":                        {finish, nil, 0, upgraded, true},
		"undone before it could be ended": {finish, []cluster.EpochRecord{back}, 3, old, false},
	} {
		l := newPrimary(t)
		change := func(f func(*cluster.State)) {
			s := *l.st
			f(&s)
			l.st, l.idx = &s, l.idx+1
			l.step(Applied{Index: l.idx, State: l.st})
		}
		r := c.request
		r.ID, r.Op = 9, cluster.OpUpgrade
		if c.request == up {
			l.m.node.upgradeError = "an earlier failure"
			l.m.handover.begin(l.m, handoverOrder{kind: handoverForUpgrade, target: 2})
			l.m.handover.phase, l.m.handover.request, l.m.handover.from = handoverElection, &r, 1
		} else {
			l.m.node.system = upgraded
			change(func(s *cluster.State) {
				s.System, s.WayBack = upgraded, &cluster.UpgradeRollback{Keeper: 3, System: old, Next: upgraded, Major: 18}
			})
			l.step(Requested{Request: r})
		}
		change(func(s *cluster.State) {
			s.System, s.WayBack = c.system, nil
			for _, e := range c.epochs {
				e.Epoch, e.Timeline, e.Primary, e.Promoted = s.Epoch().Epoch+1, s.Epoch().Timeline+1, c.primary, true
				s.Epochs = append(slices.Clone(s.Epochs), e)
			}
		})
		if c.primary != 0 {
			l.receive(c.primary, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Serving: true, Epoch: l.m.epoch()}})
		}
		l.step(Tick{})
		var got []cluster.Response
		for _, a := range l.all {
			if a, ok := a.(Answer); ok {
				got = append(got, a.Response)
			}
		}
		if len(got) != 1 || got[0].OK != c.ok || strings.Contains(got[0].Msg, "earlier") {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

// TestRollbackTooLate: an --undo that arrives after --finish does not block the next failover.
func TestRollbackTooLate(t *testing.T) {
	st := healthyState()
	st.System, st.WayBack = 8, &cluster.UpgradeRollback{Keeper: 3, System: 7, Next: 8, Major: 18}
	l := newHarness(t, 2, st, nil)
	l.step(RaftChanged{Term: 2, Leader: 2})
	l.receive(3, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2}})
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpUpgrade, Undo: true, MayLose: true}})
	l.apply(cluster.Command{FinishUpgrade: &cluster.FinishUpgrade{System: 8}})
	l.receive(1, cluster.Envelope{PgDown: &cluster.PgDown{Epoch: 2, Cause: cluster.CausePgDown, Killed: true}})
	if l.m.leader.rule != "F330" {
		t.Errorf("the leader decides by %s", l.m.leader.rule)
	}
}

// TestUpgradeShowsBytes: the primary shows how far the dry run has come, and a node how much upgraded data it has received.
func TestUpgradeShowsBytes(t *testing.T) {
	const note = "reading the data: 281 of 321 MB, 45 MB/s, 1 s left"
	standby := newStandby(t)
	standby.receive(1, cluster.Envelope{Request: &cluster.Request{ID: 1, Op: cluster.OpDryRunUpgrade}})
	standby.step(Progress{ID: standby.latestTask(TaskDryRunUpgrade).ID, Note: note})
	l := newPrimary(t)
	l.m.upgrade.attempt = upgradeAttempt{request: &pendingRequest{began: l.now}, phase: upgradeDryRun, dryRunNode: 2, boot: l.m.peers.get(2).boot}
	l.receive(2, cluster.Envelope{Status: new(standby.m.Status())})
	if got := l.m.Status().Upgrading; got != "b does a dry run on a copy of its data; "+note {
		t.Errorf("the primary shows %q", got)
	}
	standby.finishTask(TaskDryRunUpgrade, Result{})
	if got := standby.m.Status().Upgrading; got != "" {
		t.Errorf("after the dry run: %q", got)
	}
	standby.m.tasks.foreground = &runningTask{ID: 99, Kind: TaskUpgrade}
	standby.step(Progress{ID: 99, Note: "receiving"})
	if got := standby.m.Status().Advice; !slices.Contains(got, "receiving") {
		t.Errorf("while it receives the data: %q", got)
	}
}

// passDryRun asks for an upgrade, and lets its dry run succeed.
func (l *harness) passDryRun() {
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpUpgrade}})
	l.finishTask(TaskInitUpgradeTarget, Result{})
	for range 2 {
		l.receive(l.m.upgrade.attempt.dryRunNode, cluster.Envelope{Response: &cluster.Response{ID: 1, OK: true}})
	}
}
