// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestImageCheck: a node compares versions once it is healthy and the epoch has settled. It reports what it found, checks
// again soon while there are differences, and never checks during an election (PROTOCOL 5.4.e).
func TestImageCheck(t *testing.T) {
	l := newStandby(t)
	checking := func(after time.Duration) bool {
		l.now += after
		l.step(Tick{})
		return l.m.tasks.inBackground(TaskCheckImage)
	}
	if checking(0) {
		t.Fatal("it checks the image while the epoch begins")
	}
	if !checking(imageCheckDelay) {
		t.Fatal("it does not check the image")
	}
	l.finishTask(TaskCheckImage, Result{Differs: []string{"1", "2", "3", "4", "5", "6"}})
	if s := l.m.Status(); len(s.Differs) != maxStatusItems {
		t.Errorf("the status reports %v", s.Differs)
	}
	if checking(imageRecheckInterval/2) || !checking(imageRecheckInterval/2) {
		t.Error("with a difference it does not recheck at imageRecheckInterval")
	}
	l.step(Done{ID: l.latestTask(TaskCheckImage).ID, Err: errors.New("no answer")})
	if len(l.m.image.found) != 6 {
		t.Error("a failed check cleared the known differences")
	}
	if !checking(imageRecheckInterval) {
		t.Error("it does not try again")
	}
	id := l.latestTask(TaskCheckImage).ID
	canceled := func() bool { return slices.Contains(l.all, Action(Cancel{ID: id})) }
	l.step(Observed{PG: Facts{Running: true, WantsWAL: true}})
	l.now += minSilenceTimeout
	l.step(Tick{})
	if l.m.decision.rule != "R580" || canceled() {
		t.Errorf("rule %s; a standby that reattaches, as after each change of the durability set, must not cancel the check", l.m.decision.rule)
	}
	l.beginElection(cluster.CauseOperator)
	if !canceled() {
		t.Error("the check continues during an election")
	}
	for _, a := range l.step(Done{ID: id, Err: context.Canceled}) {
		if w, ok := a.(Log); ok && w.Level == slog.LevelWarn {
			t.Errorf("a check that this node cancelled is logged as a failure: %s %s", w.Msg, w.Reason)
		}
	}
	if checking(time.Hour) {
		t.Error("it starts a check during an election")
	}
}

// TestImageCheckGivesWay: the check logs in to every database. So it waits for the clients after a slow start, and a stop
// ends it.
func TestImageCheckGivesWay(t *testing.T) {
	l := newStandby(t)
	streaming := l.m.pg
	l.m.epochAt -= imageCheckDelay
	l.step(Observed{PG: Facts{Running: true, WantsWAL: true}})
	if l.step(Observed{PG: streaming}); l.m.tasks.inBackground(TaskCheckImage) {
		t.Fatal("it checks as soon as it streams")
	}
	if l.tickAfter(imageCheckDelay); !l.m.tasks.inBackground(TaskCheckImage) {
		t.Fatal("it does not check the image")
	}
	if id := l.latestTask(TaskCheckImage).ID; !slices.Contains(l.step(StopRequested{}), Action(Cancel{ID: id})) {
		t.Error("the check continues during a stop")
	}
}

// TestNotReplicatedIsReported: only the primary reports what is not replicated. It checks soon after it began to serve,
// and logs it once.
func TestNotReplicatedIsReported(t *testing.T) {
	found := Result{NotCopied: []string{"indexes"}}
	l := newStandby(t)
	l.now += imageCheckDelay
	l.step(Tick{})
	l.finishTask(TaskCheckImage, found)
	if s := l.m.Status(); s.NotCopied != nil {
		t.Errorf("a standby reports %v", s.NotCopied)
	}
	l = newPrimary(t)
	l.m.image.next = time.Hour // it has compared as a standby
	l.m.onAdmitted()
	for _, after := range []time.Duration{imageCheckDelay, imageRecheckInterval} {
		for end := l.now + after + time.Second; l.now < end; l.now += 100 * time.Millisecond {
			l.observeSenders(2, 3)
			l.grantLeases()
		}
		l.finishTask(TaskCheckImage, found)
	}
	logged := 0
	for _, a := range l.all {
		if w, ok := a.(Log); ok && w.Reason == "indexes" && w.Level == slog.LevelWarn {
			logged++
		}
	}
	if s := l.m.Status(); !slices.Equal(s.NotCopied, found.NotCopied) || logged != 1 {
		t.Errorf("the primary reports %v, and logs it %d times", s.NotCopied, logged)
	}
}

// TestImageCheckFailsSlowly: one slow failure on a busy machine does not stay in the status for long.
func TestImageCheckFailsSlowly(t *testing.T) {
	l := newStandby(t)
	l.now += imageCheckDelay
	l.step(Tick{})
	l.now += 5 * time.Second
	l.step(Done{ID: l.latestTask(TaskCheckImage).ID, Err: errors.New("connection reset")})
	if next := l.m.image.next - l.now; next > imageRecheckInterval {
		t.Errorf("again after %s", next)
	}
}

// TestSlowImageCheckBacksOff: a comparison that took long is not repeated soon.
func TestSlowImageCheckBacksOff(t *testing.T) {
	l := newStandby(t)
	l.now += imageCheckDelay
	l.step(Tick{})
	l.now += 10 * time.Second
	l.finishTask(TaskCheckImage, Result{Differs: []string{"x"}})
	if next := l.m.image.next - l.now; next < imageCheckPauseFactor*10*time.Second {
		t.Errorf("again after %s", next)
	}
}

// TestMissingExtensionIsRecheckedSoon: it bars switchovers to this node, so one slow comparison on a busy machine must not
// hide for minutes that the extension was dropped.
func TestMissingExtensionIsRecheckedSoon(t *testing.T) {
	l := newStandby(t)
	l.now += imageCheckDelay
	l.step(Tick{})
	l.now += time.Second
	l.finishTask(TaskCheckImage, Result{Differs: []string{"extension repmgr is not in this image"}, Lacks: true})
	if next := l.m.image.next - l.now; next > imageRecheckInterval {
		t.Errorf("again after %s", next)
	}
}

// TestImageCheckFails: a node that cannot compare reports that, until it can. One quick failure is not reported: Postgres
// may just be starting.
func TestImageCheckFails(t *testing.T) {
	l := newStandby(t)
	reportsFailure := func(takes time.Duration, err error) bool {
		l.now = max(l.now+imageCheckDelay, l.m.image.next)
		l.step(Tick{})
		l.now += takes
		l.step(Done{ID: l.latestTask(TaskCheckImage).ID, Err: err})
		return slices.ContainsFunc(l.m.Status().Advice, func(s string) bool { return strings.HasPrefix(s, "could not compare") && strings.Contains(s, "shop") })
	}
	err := errors.New("look into database shop: no answer")
	if got := []bool{reportsFailure(5*time.Second, err), reportsFailure(0, err), reportsFailure(0, nil), reportsFailure(time.Minute, err)}; !slices.Equal(got, []bool{false, true, false, true}) {
		t.Errorf("after a failure, another one, a success and a slow failure it reports the failure: %v", got)
	}
	if s := l.m.Status(); s.CandidatePenalty() != 0 {
		t.Errorf("what is not known counts in an election: %v", s.Differs)
	}
}

// TestIndexCheckOnStandby: while a standby checks its indexes, and when one fails the check, readers are sent
// elsewhere, and it ranks lower as a candidate (PROTOCOL 5.4.g).
func TestIndexCheckOnStandby(t *testing.T) {
	l := newStandby(t)
	l.now += imageCheckDelay
	l.step(Tick{})
	want := func(result cluster.IndexCheck, reads bool, differs int) {
		t.Helper()
		if s := l.m.Status(); s.Texts != result || l.m.Service().Reads != reads || len(s.Differs) != differs {
			t.Errorf("index check %q, differs %q, reads %t", s.Texts, s.Differs, l.m.Service().Reads)
		}
	}
	want(cluster.IndexCheckNotNeeded, true, 0)
	l.step(Progress{ID: l.latestTask(TaskCheckImage).ID, Note: "checks a"})
	want(cluster.IndexCheckPending, false, 1)
	if s := l.m.Status(); len(s.Advice) != 1 || s.TaskNote != "" {
		t.Errorf("advice %q, task note %q", s.Advice, s.TaskNote)
	}
	l.now += imageRecheckInterval / 2 // the index check takes long, but the comparison did not: it may soon be repeated
	l.finishTask(TaskCheckImage, Result{Texts: cluster.IndexCheckPassed})
	want(cluster.IndexCheckPassed, true, 0)
	l.m.image.reindexRequested = true                                                                                         // when it was the primary
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Epoch: 2, Serving: true, Checks: true}}) // it does not wait for its turn
	l.step(Tick{})
	if l.latestTask(TaskCheckImage).Rebuild {
		t.Error("a standby is to rebuild indexes")
	}
	l.step(Progress{ID: l.latestTask(TaskCheckImage).ID, Note: "checks a again"})
	want(cluster.IndexCheckPassed, true, 0)
	l.finishTask(TaskCheckImage, Result{Texts: cluster.IndexCheckFailed, Differs: []string{"a is not in order"}})
	want(cluster.IndexCheckFailed, false, 1)
	l.now += imageRecheckInterval
	l.step(Tick{})
	l.step(Progress{ID: l.latestTask(TaskCheckImage).ID, Note: "checks a"})
	l.now += imageRecheckInterval
	l.finishTask(TaskCheckImage, Result{Texts: cluster.IndexCheckPending})
	if next := l.m.image.next - l.now; next < imageCheckPauseFactor*imageRecheckInterval {
		t.Errorf("a check that delayed replay is repeated after %s", next)
	}
}

// TestReindex: the primary rebuilds the indexes that fail the check under its own image, or reports why it does not.
func TestReindex(t *testing.T) {
	l := newPrimary(t)
	tick := func() *Task {
		t.Helper()
		for end := l.now + imageCheckDelay + time.Second; l.now < end; l.now += 100 * time.Millisecond {
			l.observeSenders(2, 3)
			l.grantLeases()
		}
		return l.latestTask(TaskCheckImage)
	}
	reindex := func(ok bool, part string) {
		t.Helper()
		for _, a := range l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpReindex}}) {
			if r, is := a.(Answer); is && r.Response.OK == ok && strings.Contains(r.Response.Msg, part) {
				return
			}
		}
		t.Errorf("no answer with %q", part)
	}
	standbyReports := func(result cluster.IndexCheck) {
		l.receive(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true, Texts: result}})
	}
	if k := tick(); k.Checks || !k.Primary || k.Rebuild {
		t.Errorf("%+v", k)
	}
	l.finishTask(TaskCheckImage, Result{})
	reindex(true, "no index needs a rebuild")
	standbyReports(cluster.IndexCheckFailed)
	if !tick().Checks || l.m.Status().Checks {
		t.Error("the primary does not create the extension that a standby needs, or reports it too early")
	}
	l.finishTask(TaskCheckImage, Result{})
	if !l.m.Status().Checks {
		t.Error("the primary does not report that standbys can check their indexes")
	}
	standbyReports(cluster.IndexCheckFailed)
	reindex(false, "run pgquorum switchover b first")
	standbyReports(cluster.IndexCheckNotNeeded)
	tick()
	l.finishTask(TaskCheckImage, Result{Texts: cluster.IndexCheckPending})
	reindex(false, "has not finished yet")
	l.m.image.next = 0
	tick()
	l.finishTask(TaskCheckImage, Result{Texts: cluster.IndexCheckFailed, Rebuild: "the index a"})
	reindex(true, "rebuilds the index a")
	if !tick().Rebuild {
		t.Error("it does not rebuild")
	}
	l.finishTask(TaskCheckImage, Result{})
	l.m.image.next = 0
	if tick().Rebuild {
		t.Error("it rebuilds again")
	}
}

// TestNoSwitchoverToMissingLibrary: there is no switchover to a node whose image lacks what clients use, unless the
// primary's lacks it too (PROTOCOL 5.4.f).
func TestNoSwitchoverToMissingLibrary(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	l.receive(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true, Lacks: true}})
	if _, why := l.m.chooseTarget("b"); !strings.Contains(why, "its image lacks") {
		t.Errorf("it may take over: %q", why)
	}
	l.m.image.lacks = true
	if _, why := l.m.chooseTarget("b"); strings.Contains(why, "its image lacks") {
		t.Error(why)
	}
}

// TestStaleIndexes: a new primary takes the command before its first check, and asks for it while indexes are stale.
func TestStaleIndexes(t *testing.T) {
	l := newPrimary(t)
	for _, c := range []struct{ stale, command string }{{"the index a", "pgquorum reindex"}, {}} {
		l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpReindex}})
		for end := l.now + imageCheckDelay + time.Second; l.now < end; l.now += 100 * time.Millisecond {
			l.observeSenders(2, 3)
			l.grantLeases()
		}
		if !l.latestTask(TaskCheckImage).Rebuild {
			t.Error("it does not rebuild")
		}
		l.step(Progress{ID: l.latestTask(TaskCheckImage).ID, Note: "rebuilds the index a"})
		if d := &l.m.image; d.progress == "" || len(d.differences()) > 0 {
			t.Errorf("during the rebuild: %q, %q", d.progress, d.differences())
		}
		l.finishTask(TaskCheckImage, Result{Stale: c.stale})
		if p := l.m.listProblems().With("indexes_stale").Trouble(); p.Command != c.command || p.Detail != c.stale {
			t.Errorf("stale %q: %+v", c.stale, p)
		}
	}
}
