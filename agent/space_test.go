// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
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
	l.finishTask(TaskLook, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	l.finishTask(TaskRecovery, Result{})
	l.beginElection(cluster.CauseLeaseLapsed)
	for i := len(l.all) - 1; i >= 0; i-- {
		if s, ok := l.all[i].(Send); ok && s.Env.Report != nil {
			return l, *s.Env.Report
		}
	}
	t.Fatalf("no report; rule %s: %s", l.m.rule, l.m.decision.Why)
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
		t.Fatalf("no promotion; rule %s: %s", l.m.rule, l.m.decision.Why)
	}
	return l, p
}

// TestPromotionOnATightDisk: with a ballast, a node with a full disk is eligible. It deletes the ballast before it promotes,
// and fills new segments with zeros. With enough room it does neither (PROTOCOL 5.2.c, 5.6.a, 12.2.b).
func TestPromotionOnATightDisk(t *testing.T) {
	if _, r := newReportingStandby(t, spaceWith(50, 0)); r.Eligible || !strings.Contains(r.WhyNot, "50 MB free") {
		t.Errorf("without room and ballast: %+v", r)
	}
	if _, r := newReportingStandby(t, spaceWith(50, 128)); !r.Eligible {
		t.Errorf("without room, with a ballast: %+v", r)
	}
	if _, p := newPromotingStandby(t, spaceWith(50, 128)); !p.LetGo || p.Settings.FastWAL {
		t.Errorf("on a tight disk: %+v", p)
	}
	if _, p := newPromotingStandby(t, spaceWith(500, 128)); p.LetGo || !p.Settings.FastWAL {
		t.Errorf("on a disk with room: %+v", p)
	}
	if _, p := newPromotingStandby(t, SpaceSeen{}); p.LetGo || !p.Settings.FastWAL {
		t.Errorf("on a disk of which nothing is known: %+v", p)
	}
}

// TestRestartOnATightDisk: the ballast is also deleted before a read-write start in the same epoch (PROTOCOL 5.8).
func TestRestartOnATightDisk(t *testing.T) {
	l := newHarness(t, 1, healthyState(), func(o *Options) { o.LastServed = true })
	l.step(spaceWith(5, 128))
	l.finishTask(TaskLook, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	l.grantLeases()
	if s := l.latestTask(TaskPrimary); s == nil || !s.LetGo {
		t.Errorf("rule %s: %+v", l.m.rule, s)
	}
}

// TestOrderOnATightDisk: on a tight disk, a standby fills new segments with zeros (PROTOCOL 12.2.b).
func TestOrderOnATightDisk(t *testing.T) {
	for free, tight := range map[uint64]bool{50: true, 500: false} {
		l := newHarness(t, 2, healthyState(), nil)
		l.step(spaceWith(free, 0))
		l.finishTask(TaskLook, Result{
			Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
		})
		l.finishTask(TaskRecovery, Result{})
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b"}})
		if o := l.latestTask(TaskOrder); o == nil || o.Tight != tight {
			t.Fatalf("%d MB free: rule %s, %+v", free, l.m.rule, o)
		}
		l.finishTask(TaskOrder, Result{})
		l.now += 2 * time.Second
		l.step(Tick{})
		if h := l.latestTask(TaskKeepHouse); h == nil || h.Tight != tight || h.Settings.FastWAL {
			t.Errorf("%d MB free: %+v", free, h)
		}
	}
}

// TestFollowOnAFullDisk: a member of the durability set that has no room for the first segment of a new timeline deletes its
// ballast. No other node does (PROTOCOL 12.5).
func TestFollowOnAFullDisk(t *testing.T) {
	for _, c := range []struct {
		name string
		free uint64
		at   cluster.Position
		set  []cluster.Incarnation
		want bool
	}{
		{"full", 3, cluster.Position{Timeline: 1, LSN: 0x1000}, []cluster.Incarnation{1, 2, 3}, true},
		{"room for it", 50, cluster.Position{Timeline: 1, LSN: 0x1000}, []cluster.Incarnation{1, 2, 3}, false},
		{"it is there", 3, cluster.Position{Timeline: 2, LSN: 0x3000}, []cluster.Incarnation{1, 2, 3}, false},
		{"nobody waits for it", 3, cluster.Position{Timeline: 1, LSN: 0x1000}, []cluster.Incarnation{1, 3}, false},
	} {
		st := healthyState()
		st.D.Set = c.set
		l := newHarness(t, 2, st, nil)
		l.step(spaceWith(c.free, 128))
		l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: c.at.Timeline, HighestTL: 2, Known: true, Position: c.at})
		l.finishTask(TaskRecovery, Result{})
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b"}})
		if o := l.latestTask(TaskOrder); o == nil || o.LetGo != c.want {
			t.Errorf("%s: rule %s, %+v", c.name, l.m.rule, o)
		}
	}
}

// TestMakeBallast: a node makes its ballast once, when it is well and has nothing else to do, and again when there is room
// after it was deleted.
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
	l.step(spaceWith(4900, 0)) // the ballast was deleted, and there is room again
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
	f.finishTask(TaskLook, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	f.finishTask(TaskRecovery, Result{})
	if f.latestTask(TaskMakeBallast) != nil {
		t.Error("made before the node is up")
	}
}

// TestBallastGivesWay: a promotion stops the making of a ballast.
func TestBallastGivesWay(t *testing.T) {
	l := newPrimary(t)
	l.step(spaceWith(5000, 0))
	b := l.latestTask(TaskMakeBallast)
	l.out, l.m.out = nil, nil
	if l.m.releaseBallast() {
		t.Error("there is nothing to let go")
	}
	if c, ok := l.m.out[0].(Cancel); !ok || c.ID != b.ID {
		t.Errorf("%+v", l.m.out)
	}
}

// TestSpaceIsSaid: the beginning and the end of a shortage are logged, and once why there is no ballast.
func TestSpaceIsSaid(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	said := func(what string, e SpaceSeen, msg string) {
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
	said("nothing known yet", SpaceSeen{}, "")
	said("a small volume", small, "no ballast")
	said("again", small, "")
	said("tight", spaceWith(95, 0), "disk is tight")
	said("at the limit", spaceWith(97, 0), "")
	said("tight again", spaceWith(90, 0), "")
	said("room", spaceWith(192, 0), "the disk has room again")
}

// finishReadOnlyTask ends the task that tells Postgres about new writes, and says what that was.
func (l *harness) finishReadOnlyTask() *Task {
	l.t.Helper()
	l.all = nil
	l.now += readOnlyInterval
	l.step(Tick{})
	t := l.latestTask(TaskWrites)
	if t != nil {
		l.finishTask(TaskWrites, Result{})
	}
	return t
}

// TestRefuseWrites: a primary whose disk is nearly full takes no new writes until there is clearly more room. It says so (PROTOCOL 12.11).
func TestRefuseWrites(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	if l.step(spaceWith(5000, 128)); l.finishReadOnlyTask() != nil || l.m.Status().Refuses != "" {
		t.Fatal("refused on a disk with room")
	}
	for _, c := range []struct {
		free   uint64
		told   bool // anew
		refuse bool
		end    cluster.Sessions
	}{
		{191, true, true, ""}, {383, false, true, ""}, {95, true, true, cluster.SessionsWriting}, {384, true, false, ""}, {191, true, true, ""},
	} {
		l.m.space.samples = nil // it fills slowly
		l.step(spaceWith(c.free, 128))
		got := l.finishReadOnlyTask()
		if (got != nil) != c.told || got != nil && (got.Refuse != c.refuse || got.End != c.end) {
			t.Errorf("%d MB free: %+v", c.free, got)
		}
		if s := l.m.Status(); (s.Refuses != "") != c.refuse || c.refuse && !strings.Contains(s.Refuses, "SET default_transaction_read_only = off") {
			t.Errorf("%d MB free: says %q", c.free, s.Refuses)
		}
	}
	if l.latestTask(TaskMakeRoom) == nil && !l.m.sideIs(TaskMakeRoom) {
		t.Error("no checkpoint, after which old WAL could go")
	}
	l.step(Exited{Why: "killed"})
	if l.m.readOnly != (readOnlyState{}) {
		t.Errorf("the next run of Postgres begins with %+v", l.m.readOnly)
	}
}

// TestFillingFast: long transactions end at once if the rest of a disk would be gone in a moment, and only then (PROTOCOL 12.11.d).
func TestFillingFast(t *testing.T) {
	for _, c := range []struct {
		before, free uint64
		ago          time.Duration
		ends         bool
	}{{800, 383, time.Second, true}, {700, 383, time.Second, false}, {5000, 384, time.Second, false}, {800, 383, 3 * time.Second, false}} {
		l := newPrimary(t)
		l.observeSenders(2, 3)
		l.m.space.samples = []spaceSample{{l.m.now - c.ago, spaceWith(c.before, 128).Space}}
		l.step(spaceWith(c.free, 128))
		got := l.finishReadOnlyTask()
		if (got != nil) != c.ends || got != nil && (!got.Refuse || got.End != cluster.SessionsWriting || got.Since != readOnlyInterval) {
			t.Errorf("%d MB free, and %d MB %s ago: %+v", c.free, c.before, c.ago, got)
		}
	}
}

// TestHandOverForRoom: a primary with little room hands over to a standby with clearly more, and tries that once in a while (PROTOCOL 12.11.b).
func TestHandOverForRoom(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	room := func() {
		l.receive(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true, DiskFree: 5 << 30}})
	}
	room()
	l.step(spaceWith(383, 128))
	if l.finishReadOnlyTask(); l.m.switchover.active() {
		t.Fatal("at once, though the other may have the same disk")
	}
	l.m.readOnly.betterNodeSince -= cluster.StatusFresh
	l.finishReadOnlyTask()
	if l.m.switchover.target != 2 || l.latestTask(TaskCheckpoint) == nil {
		t.Fatalf("no hand-over: %+v", l.m.switchover)
	}
	l.step(Done{ID: l.latestTask(TaskCheckpoint).ID, Err: errors.New("cut off")})
	if l.m.switchover.active() {
		t.Fatal("it has failed")
	}
	room()
	if l.finishReadOnlyTask(); l.m.switchover.active() {
		t.Error("tried again at once")
	}
	l.m.space.switchedOverAt -= spaceSwitchoverInterval
	room()
	if l.finishReadOnlyTask(); !l.m.switchover.active() {
		t.Error("never tried again")
	}
}

// TestCommitLimit: sessions that have waited for standbys for PGQUORUM_COMMIT_TIMEOUT are ended, and new writes refused until enough
// standbys stream. That nobody waits any more is no progress, so that another node may still take over (PROTOCOL 3.6).
func TestCommitLimit(t *testing.T) {
	l := newPrimary(t)
	l.m.opt.CommitLimit = 5 * time.Second
	stuck := Facts{Running: true, ReadWrite: true, Stuck: 4 * time.Second}
	if l.step(Observed{PG: stuck}); l.finishReadOnlyTask() != nil {
		t.Fatal("too early")
	}
	stuck.Stuck = 5 * time.Second
	l.step(Observed{PG: stuck})
	if w := l.finishReadOnlyTask(); w == nil || !w.Refuse || w.End != cluster.SessionsWaiting {
		t.Fatalf("%+v", w)
	}
	l.observeSenders()
	l.m.readOnly.stuck -= 20 * time.Second
	if w := l.finishReadOnlyTask(); w != nil || l.m.Status().Refuses == "" {
		t.Errorf("no standby is back: %+v", w)
	}
	if s := l.m.Status(); s.StuckMS < 25000 {
		t.Errorf("no progress for %d ms only", s.StuckMS)
	}
	l.observeSenders(3)
	if w := l.finishReadOnlyTask(); w == nil || w.Refuse || l.m.Status().StuckMS != 0 {
		t.Errorf("a standby is back: %+v", w)
	}
}

func TestBacklogIsTold(t *testing.T) {
	l := newHarness(t, 3, healthyState(), nil)
	for backlog, want := range map[uint64]bool{1 << 20: false, 1 << 30: true} {
		l.m.pg = Facts{Running: true, Backlog: backlog}
		if advice := l.m.Status().Advice; strings.Contains(strings.Join(advice, ""), "not replayed") != want {
			t.Errorf("%d bytes: %q", backlog, advice)
		}
	}
	l.m.pg = Facts{Running: true, Paused: true}
	if advice := l.m.Status().Advice; !strings.Contains(strings.Join(advice, ""), "paused") {
		t.Errorf("paused: %q", advice)
	}
}
