// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestTexts: while a standby checks its indexes, and when one is not in order, readers are sent elsewhere, and it is less liked as a
// primary (PROTOCOL 5.4.g).
func TestTexts(t *testing.T) {
	l := newStandby(t)
	l.now += imageCheckDelay
	l.step(Tick{})
	want := func(texts cluster.Texts, reads bool, differs int) {
		t.Helper()
		if s := l.m.Status(); s.Texts != texts || l.m.Service().Reads != reads || len(s.Differs) != differs {
			t.Errorf("texts %q, differs %q, reads %t", s.Texts, s.Differs, l.m.Service().Reads)
		}
	}
	want(cluster.TextsAlike, true, 0)
	l.step(Progress{ID: l.latestTask(TaskCompare).ID, Note: "checks a"})
	want(cluster.TextsUnchecked, false, 1)
	if s := l.m.Status(); len(s.Advice) != 1 || s.TaskNote != "" {
		t.Errorf("it tells %q, and of its task %q", s.Advice, s.TaskNote)
	}
	l.now += imageRecheckInterval / 2 // checking takes long, but looking did not: it may soon look again
	l.finishTask(TaskCompare, Result{Texts: cluster.TextsInOrder})
	want(cluster.TextsInOrder, true, 0)
	l.m.image.reindexRequested = true                                                                                         // when it was the primary
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Epoch: 2, Serving: true, Checks: true}}) // it does not wait for its turn
	l.step(Tick{})
	if l.latestTask(TaskCompare).Rebuild {
		t.Error("a standby is to rebuild indexes")
	}
	l.step(Progress{ID: l.latestTask(TaskCompare).ID, Note: "checks a again"})
	want(cluster.TextsInOrder, true, 0)
	l.finishTask(TaskCompare, Result{Texts: cluster.TextsOutOfOrder, Differs: []string{"a is not in order"}})
	want(cluster.TextsOutOfOrder, false, 1)
	l.now += imageRecheckInterval
	l.step(Tick{})
	l.step(Progress{ID: l.latestTask(TaskCompare).ID, Note: "checks a"})
	l.now += imageRecheckInterval
	l.finishTask(TaskCompare, Result{Texts: cluster.TextsUnchecked})
	if next := l.m.image.next - l.now; next < imageCheckPauseFactor*imageRecheckInterval {
		t.Errorf("a check that held replay up is repeated after %s", next)
	}
}

// TestReindex: the primary rebuilds what is not in order for its own image, and says why it does not.
func TestReindex(t *testing.T) {
	l := newPrimary(t)
	tick := func() *Task {
		t.Helper()
		for end := l.now + imageCheckDelay + time.Second; l.now < end; l.now += 100 * time.Millisecond {
			l.observeSenders(2, 3)
			l.grantLeases()
		}
		return l.latestTask(TaskCompare)
	}
	order := func(ok bool, part string) {
		t.Helper()
		for _, a := range l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpReindex}}) {
			if r, is := a.(Answer); is && r.Response.OK == ok && strings.Contains(r.Response.Msg, part) {
				return
			}
		}
		t.Errorf("no answer with %q", part)
	}
	tell := func(texts cluster.Texts) {
		l.receive(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true, Texts: texts}})
	}
	if k := tick(); k.Checks || !k.Primary || k.Rebuild {
		t.Errorf("%+v", k)
	}
	l.finishTask(TaskCompare, Result{})
	order(true, "all indexes are in order")
	tell(cluster.TextsOutOfOrder)
	if !tick().Checks || l.m.Status().Checks {
		t.Error("the primary does not make the extension that a standby needs, or tells of it before")
	}
	l.finishTask(TaskCompare, Result{})
	if !l.m.Status().Checks {
		t.Error("the primary does not tell that standbys can check their indexes")
	}
	tell(cluster.TextsOutOfOrder)
	order(false, "run pgquorum switchover b first")
	tell(cluster.TextsAlike)
	tick()
	l.finishTask(TaskCompare, Result{Texts: cluster.TextsUnchecked})
	order(false, "not known yet")
	l.m.image.next = 0
	tick()
	l.finishTask(TaskCompare, Result{Texts: cluster.TextsOutOfOrder, Rebuild: "the index a"})
	order(true, "rebuilds the index a")
	if !tick().Rebuild {
		t.Error("it does not rebuild")
	}
	l.finishTask(TaskCompare, Result{})
	l.m.image.next = 0
	if tick().Rebuild {
		t.Error("it rebuilds again")
	}
}

// TestLacks: nobody hands over to a node whose image lacks what clients use, unless the primary's lacks it too (PROTOCOL 5.4.f).
func TestLacks(t *testing.T) {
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
