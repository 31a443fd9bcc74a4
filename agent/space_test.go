// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// spaceWith has 10 GB, and is tight below 96 MB.
func spaceWith(freeMB, ballastMB uint64) SpaceSeen {
	return SpaceSeen{cluster.Space{Known: true, Size: 10 << 30, Free: freeMB << 20, Ballast: ballastMB << 20, Segment: 16 << 20}}
}

// newReportingStandby is the standby b in an election, and its report.
func newReportingStandby(t *testing.T, seen SpaceSeen) (*harness, cluster.Report) {
	t.Helper()
	l := newHarness(t, 2, healthyState(), func(o *Options) { o.Promise = 3 })
	l.step(seen)
	l.finishTask(TaskInspect, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	l.finishTask(TaskStartStandby, Result{})
	l.beginElection(cluster.CauseLeaseLapsed)
	for _, v := range slices.Backward(l.all) {
		if s, ok := v.(Send); ok && s.Env.Report != nil {
			return l, *s.Env.Report
		}
	}
	t.Fatalf("no report; rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	return nil, cluster.Report{}
}

// newPromotingStandby is b after its election, and the task that promotes it.
func newPromotingStandby(t *testing.T, seen SpaceSeen) (*harness, *Task) {
	t.Helper()
	l, r := newReportingStandby(t, seen)
	other := r
	other.Inc, other.Boot = 3, bootOf(3)
	l.apply(cluster.Command{Elect: &cluster.Elect{
		Epoch: 3, Election: l.st.Election.Index, Candidate: 2, Reports: []cluster.Report{r, other}, Wait: cluster.WaitLease, Rule: "F250",
	}})
	l.grantLeases()
	l.finishTask(TaskCloseGate, Result{})
	p := l.latestTask(TaskPromote)
	if p == nil {
		t.Fatalf("no promotion; rule %s: %s", l.m.decision.rule, l.m.decision.Why)
	}
	return l, p
}

// TestPromotionOnATightDisk: with a ballast, a node with a full disk is eligible. It deletes the ballast before it
// promotes, and fills new segments with zeros. With enough free space it does neither (PROTOCOL 5.2.c, 5.6.a, 12.2.b).
func TestPromotionOnATightDisk(t *testing.T) {
	if _, r := newReportingStandby(t, spaceWith(50, 0)); r.Eligible || !strings.Contains(r.WhyNot, "50 MB free") {
		t.Errorf("without free space and ballast: %+v", r)
	}
	if _, r := newReportingStandby(t, spaceWith(50, 128)); !r.Eligible {
		t.Errorf("without free space, with a ballast: %+v", r)
	}
	if _, p := newPromotingStandby(t, spaceWith(50, 128)); !p.LetGo || p.Settings.FastWAL {
		t.Errorf("on a tight disk: %+v", p)
	}
	if _, p := newPromotingStandby(t, spaceWith(500, 128)); p.LetGo || !p.Settings.FastWAL {
		t.Errorf("on a disk with free space: %+v", p)
	}
	if _, p := newPromotingStandby(t, SpaceSeen{}); p.LetGo || !p.Settings.FastWAL {
		t.Errorf("on a disk of which nothing is known: %+v", p)
	}
}

// TestRestartOnATightDisk: the ballast is also deleted before a read-write start in the same epoch (PROTOCOL 5.8).
func TestRestartOnATightDisk(t *testing.T) {
	l := newHarness(t, 1, healthyState(), func(o *Options) { o.LastServed = true })
	l.step(spaceWith(5, 128))
	l.finishTask(TaskInspect, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	l.grantLeases()
	if s := l.latestTask(TaskStartPrimary); s == nil || !s.LetGo {
		t.Errorf("rule %s: %+v", l.m.decision.rule, s)
	}
}

// TestSetUpstreamOnATightDisk: on a nearly full disk, a standby fills new segments with zeros (PROTOCOL 12.2.b).
func TestSetUpstreamOnATightDisk(t *testing.T) {
	for free, tight := range map[uint64]bool{50: true, 500: false} {
		l := newHarness(t, 2, healthyState(), nil)
		l.step(spaceWith(free, 0))
		l.finishTask(TaskInspect, Result{
			Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
		})
		l.finishTask(TaskStartStandby, Result{})
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b"}})
		if o := l.latestTask(TaskSetUpstream); o == nil || o.Tight != tight {
			t.Fatalf("%d MB free: rule %s, %+v", free, l.m.decision.rule, o)
		}
		l.finishTask(TaskSetUpstream, Result{})
		l.now += 2 * time.Second
		l.step(Tick{})
		if h := l.latestTask(TaskMaintenance); h == nil || h.Tight != tight || h.Settings.FastWAL {
			t.Errorf("%d MB free: %+v", free, h)
		}
	}
}

// TestFollowOnAFullDisk: a member of the durability set that has no disk space for the first segment of a new timeline
// deletes its ballast. No other node does (PROTOCOL 12.5).
func TestFollowOnAFullDisk(t *testing.T) {
	for _, c := range []struct {
		name string
		free uint64
		at   cluster.Position
		set  []cluster.Incarnation
		want bool
	}{
		{"full", 3, cluster.Position{Timeline: 1, LSN: 0x1000}, []cluster.Incarnation{1, 2, 3}, true},
		{"enough space", 50, cluster.Position{Timeline: 1, LSN: 0x1000}, []cluster.Incarnation{1, 2, 3}, false},
		{"it is there", 3, cluster.Position{Timeline: 2, LSN: 0x3000}, []cluster.Incarnation{1, 2, 3}, false},
		{"nobody waits for it", 3, cluster.Position{Timeline: 1, LSN: 0x1000}, []cluster.Incarnation{1, 3}, false},
	} {
		st := healthyState()
		st.D.Set = c.set
		l := newHarness(t, 2, st, nil)
		l.step(spaceWith(c.free, 128))
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: c.at.Timeline, HighestTL: 2, Known: true, Position: c.at})
		l.finishTask(TaskStartStandby, Result{})
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b"}})
		if o := l.latestTask(TaskSetUpstream); o == nil || o.LetGo != c.want {
			t.Errorf("%s: rule %s, %+v", c.name, l.m.decision.rule, o)
		}
	}
}

// TestMakeBallast: a node makes its ballast once, when it is healthy and has nothing else to do, and again when there
// is disk space after it was deleted.
func TestMakeBallast(t *testing.T) {
	l := newPrimary(t)
	l.step(spaceWith(300, 0))
	if l.latestTask(TaskMakeBallast) != nil {
		t.Fatal("made where it leaves too little")
	}
	l.step(spaceWith(5000, 0))
	first := l.latestTask(TaskMakeBallast)
	if first == nil {
		t.Fatal("not made")
	}
	l.finishTask(TaskMakeBallast, Result{})
	l.step(spaceWith(4872, 128))
	l.step(spaceWith(60, 128))
	if b := l.latestTask(TaskMakeBallast); b.ID != first.ID {
		t.Fatalf("made again: %+v", b)
	}
	l.step(spaceWith(4900, 0)) // the ballast was deleted, and there is disk space again
	if b := l.latestTask(TaskMakeBallast); b.ID != first.ID {
		t.Fatalf("made again too soon: %+v", b)
	}
	l.m.space.ballastTriedAt -= ballastInterval
	l.step(Tick{})
	if b := l.latestTask(TaskMakeBallast); b.ID == first.ID {
		t.Fatal("not made again")
	}

	f := newHarness(t, 2, healthyState(), nil)
	f.step(spaceWith(5000, 0))
	f.finishTask(TaskInspect, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	f.finishTask(TaskStartStandby, Result{})
	if f.latestTask(TaskMakeBallast) != nil {
		t.Error("made before the node is up")
	}
}

// TestPromotionCancelsBallast: a promotion cancels the creation of a ballast.
func TestPromotionCancelsBallast(t *testing.T) {
	l := newPrimary(t)
	l.step(spaceWith(5000, 0))
	b := l.latestTask(TaskMakeBallast)
	l.out, l.m.out = nil, nil
	if l.m.releaseBallast() {
		t.Error("there is no ballast to release")
	}
	if c, ok := l.m.out[0].(Cancel); !ok || c.ID != b.ID {
		t.Errorf("%+v", l.m.out)
	}
}

// TestShortageIsLogged: the beginning and the end of a shortage are logged, and once why there is no ballast.
func TestShortageIsLogged(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	expectLog := func(what string, e SpaceSeen, msg string) {
		t.Helper()
		var got []string
		for _, a := range l.step(e) {
			if x, ok := a.(Log); ok {
				got = append(got, x.Msg)
			}
		}
		if text := strings.Join(got, ", "); !strings.HasPrefix(text, msg) || (text == "") != (msg == "") {
			t.Errorf("%s: %q", what, got)
		}
	}
	small := spaceWith(200, 0)
	small.Space.Size = 500 << 20
	expectLog("nothing known yet", SpaceSeen{}, "")
	expectLog("a small volume", small, "no ballast")
	expectLog("again", small, "")
	expectLog("tight", spaceWith(95, 0), "disk space is low")
	expectLog("at the limit", spaceWith(97, 0), "")
	expectLog("tight again", spaceWith(90, 0), "")
	expectLog("free space again", spaceWith(192, 0), "the disk has enough free space again")
}
