// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// volume has 10 GB, and is tight below 96 MB.
func volume(freeMB, ballastMB uint64) SpaceSeen {
	return SpaceSeen{cluster.Space{Known: true, Size: 10 << 30, Free: freeMB << 20, Ballast: ballastMB << 20, Segment: 16 << 20}}
}

// reporting is the standby b in an election, and its report.
func reporting(t *testing.T, seen SpaceSeen) (*lab, cluster.Report) {
	t.Helper()
	l := newLab(t, 2, healthy(), func(o *Options) { o.Promise = 3 })
	l.step(seen)
	l.done(TaskLook, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	l.done(TaskRecovery, Result{})
	l.elect(cluster.CauseLeaseLapsed)
	for i := len(l.all) - 1; i >= 0; i-- {
		if s, ok := l.all[i].(Send); ok && s.Env.Report != nil {
			return l, *s.Env.Report
		}
	}
	t.Fatalf("no report; rule %s: %s", l.m.rule, l.m.decision.Why)
	return nil, cluster.Report{}
}

// promoting is b after its election, and the task that promotes it.
func promoting(t *testing.T, seen SpaceSeen) (*lab, *Task) {
	t.Helper()
	l, r := reporting(t, seen)
	other := r
	other.Inc, other.Boot = 3, bootOf(3)
	l.apply(cluster.Command{Elect: &cluster.Elect{
		Epoch: 3, Election: l.st.Election.Index, Candidate: 2, Reports: []cluster.Report{r, other}, Wait: cluster.WaitLease, Rule: "F250",
	}})
	l.grants()
	l.done(TaskCloseGate, Result{})
	p := l.task(TaskPromote)
	if p == nil {
		t.Fatalf("no promotion; rule %s: %s", l.m.rule, l.m.decision.Why)
	}
	return l, p
}

// TestPromotionOnATightDisk: with a ballast, a node with a full disk is eligible. It deletes the ballast before it promotes,
// and fills new segments with zeros. With enough room it does neither (PROTOCOL 5.2.c, 5.6.a, 12.2.b).
func TestPromotionOnATightDisk(t *testing.T) {
	if _, r := reporting(t, volume(50, 0)); r.Eligible || !strings.Contains(r.WhyNot, "50 MB free") {
		t.Errorf("without room and ballast: %+v", r)
	}
	if _, r := reporting(t, volume(50, 128)); !r.Eligible {
		t.Errorf("without room, with a ballast: %+v", r)
	}
	if _, p := promoting(t, volume(50, 128)); !p.LetGo || p.Settings.FastWAL {
		t.Errorf("on a tight disk: %+v", p)
	}
	if _, p := promoting(t, volume(500, 128)); p.LetGo || !p.Settings.FastWAL {
		t.Errorf("on a disk with room: %+v", p)
	}
	if _, p := promoting(t, SpaceSeen{}); p.LetGo || !p.Settings.FastWAL {
		t.Errorf("on a disk of which nothing is known: %+v", p)
	}
}

// TestRestartOnATightDisk: the ballast is also deleted before a read-write start in the same epoch (PROTOCOL 5.8).
func TestRestartOnATightDisk(t *testing.T) {
	l := newLab(t, 1, healthy(), func(o *Options) { o.LastServed = true })
	l.step(volume(5, 128))
	l.done(TaskLook, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	l.grants()
	if s := l.task(TaskPrimary); s == nil || !s.LetGo {
		t.Errorf("rule %s: %+v", l.m.rule, s)
	}
}

// TestOrderOnATightDisk: on a tight disk, a standby fills new segments with zeros (PROTOCOL 12.2.b).
func TestOrderOnATightDisk(t *testing.T) {
	for free, tight := range map[uint64]bool{50: true, 500: false} {
		l := newLab(t, 2, healthy(), nil)
		l.step(volume(free, 0))
		l.done(TaskLook, Result{
			Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
		})
		l.done(TaskRecovery, Result{})
		l.from(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b"}})
		if o := l.task(TaskOrder); o == nil || o.Tight != tight {
			t.Fatalf("%d MB free: rule %s, %+v", free, l.m.rule, o)
		}
		l.done(TaskOrder, Result{})
		l.now += 2 * time.Second
		l.step(Tick{})
		if h := l.task(TaskKeepHouse); h == nil || h.Tight != tight || h.Settings.FastWAL {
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
		st := healthy()
		st.D.Set = c.set
		l := newLab(t, 2, st, nil)
		l.step(volume(c.free, 128))
		l.done(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: c.at.Timeline, HighestTL: 2, Known: true, Position: c.at})
		l.done(TaskRecovery, Result{})
		l.from(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b"}})
		if o := l.task(TaskOrder); o == nil || o.LetGo != c.want {
			t.Errorf("%s: rule %s, %+v", c.name, l.m.rule, o)
		}
	}
}

// TestMakeBallast: a node makes its ballast once, when it is well and has nothing else to do, and again when there is room
// after it was deleted.
func TestMakeBallast(t *testing.T) {
	l := serving(t)
	l.step(volume(300, 0))
	if l.task(TaskMakeBallast) != nil {
		t.Fatal("made where it leaves too little")
	}
	l.step(volume(5000, 0))
	first := l.task(TaskMakeBallast)
	if first == nil {
		t.Fatal("not made")
	}
	l.done(TaskMakeBallast, Result{})
	l.step(volume(4872, 128))
	l.step(volume(60, 128))
	if b := l.task(TaskMakeBallast); b.ID != first.ID {
		t.Fatalf("made again: %+v", b)
	}
	l.step(volume(4900, 0)) // the ballast was deleted, and there is room again
	if b := l.task(TaskMakeBallast); b.ID != first.ID {
		t.Fatalf("made again too soon: %+v", b)
	}
	l.m.space.tried -= ballastEvery
	l.step(Tick{})
	if b := l.task(TaskMakeBallast); b.ID == first.ID {
		t.Fatal("not made again")
	}

	f := newLab(t, 2, healthy(), nil)
	f.step(volume(5000, 0))
	f.done(TaskLook, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	f.done(TaskRecovery, Result{})
	if f.task(TaskMakeBallast) != nil {
		t.Error("made before the node is up")
	}
}

// TestBallastGivesWay: a promotion stops the making of a ballast.
func TestBallastGivesWay(t *testing.T) {
	l := serving(t)
	l.step(volume(5000, 0))
	b := l.task(TaskMakeBallast)
	l.out, l.m.out = nil, nil
	if l.m.letGo() {
		t.Error("there is nothing to let go")
	}
	if c, ok := l.m.out[0].(Cancel); !ok || c.ID != b.ID {
		t.Errorf("%+v", l.m.out)
	}
}

// TestSpaceIsSaid: the beginning and the end of a shortage are logged, and once why there is no ballast.
func TestSpaceIsSaid(t *testing.T) {
	l := newLab(t, 2, healthy(), nil)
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
	small := volume(200, 0)
	small.Space.Size = 500 << 20
	said("nothing known yet", SpaceSeen{}, "")
	said("a small volume", small, "no ballast")
	said("again", small, "")
	said("tight", volume(95, 0), "disk is tight")
	said("at the limit", volume(97, 0), "")
	said("tight again", volume(90, 0), "")
	said("room", volume(192, 0), "the disk has room again")
}

// writes ends the task that tells Postgres about new writes, and says what that was.
func (l *lab) writes() *Task {
	l.t.Helper()
	l.all = nil
	l.now += writesEvery
	l.step(Tick{})
	t := l.task(TaskWrites)
	if t != nil {
		l.done(TaskWrites, Result{})
	}
	return t
}

// TestRefuseWrites: a primary whose disk is nearly full takes no new writes until there is clearly more room. It says so (PROTOCOL 12.11).
func TestRefuseWrites(t *testing.T) {
	l := serving(t)
	l.facts(2, 3)
	if l.step(volume(5000, 128)); l.writes() != nil || l.m.Status().Refuses != "" {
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
		l.m.space.looks = nil // it fills slowly
		l.step(volume(c.free, 128))
		got := l.writes()
		if (got != nil) != c.told || got != nil && (got.Refuse != c.refuse || got.End != c.end) {
			t.Errorf("%d MB free: %+v", c.free, got)
		}
		if s := l.m.Status(); (s.Refuses != "") != c.refuse || c.refuse && !strings.Contains(s.Refuses, "SET default_transaction_read_only = off") {
			t.Errorf("%d MB free: says %q", c.free, s.Refuses)
		}
	}
	if l.task(TaskMakeRoom) == nil && !l.m.sideIs(TaskMakeRoom) {
		t.Error("no checkpoint, after which old WAL could go")
	}
	l.step(Exited{Why: "killed"})
	if l.m.writes != (writesState{}) {
		t.Errorf("the next run of Postgres begins with %+v", l.m.writes)
	}
}

// TestFillingFast: long transactions end at once if the rest of a disk would be gone in a moment, and only then (PROTOCOL 12.11.d).
func TestFillingFast(t *testing.T) {
	for _, c := range []struct {
		before, free uint64
		ago          time.Duration
		ends         bool
	}{{800, 383, time.Second, true}, {700, 383, time.Second, false}, {5000, 384, time.Second, false}, {800, 383, 3 * time.Second, false}} {
		l := serving(t)
		l.facts(2, 3)
		l.m.space.looks = []spaceLook{{l.m.now - c.ago, volume(c.before, 128).Space}}
		l.step(volume(c.free, 128))
		got := l.writes()
		if (got != nil) != c.ends || got != nil && (!got.Refuse || got.End != cluster.SessionsWriting || got.Since != writesEvery) {
			t.Errorf("%d MB free, and %d MB %s ago: %+v", c.free, c.before, c.ago, got)
		}
	}
}

// TestHandOverForRoom: a primary with little room hands over to a standby with clearly more, and tries that once in a while (PROTOCOL 12.11.b).
func TestHandOverForRoom(t *testing.T) {
	l := serving(t)
	l.facts(2, 3)
	room := func() {
		l.from(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true, DiskFree: 5 << 30}})
	}
	room()
	l.step(volume(383, 128))
	if l.writes(); l.m.handover.active() {
		t.Fatal("at once, though the other may have the same disk")
	}
	l.m.writes.relief -= cluster.StatusFresh
	l.writes()
	if l.m.handover.target != 2 || l.task(TaskCheckpoint) == nil {
		t.Fatalf("no hand-over: %+v", l.m.handover)
	}
	l.step(Done{ID: l.task(TaskCheckpoint).ID, Err: errors.New("cut off")})
	if l.m.handover.active() {
		t.Fatal("it has failed")
	}
	room()
	if l.writes(); l.m.handover.active() {
		t.Error("tried again at once")
	}
	l.m.space.gave -= reliefEvery
	room()
	if l.writes(); !l.m.handover.active() {
		t.Error("never tried again")
	}
}

// TestCommitLimit: sessions that have waited for standbys for PGQUORUM_COMMIT_TIMEOUT are ended, and new writes refused until enough
// standbys stream. That nobody waits any more is no progress, so that another node may still take over (PROTOCOL 3.6).
func TestCommitLimit(t *testing.T) {
	l := serving(t)
	l.m.opt.CommitLimit = 5 * time.Second
	stuck := Facts{Running: true, ReadWrite: true, Stuck: 4 * time.Second}
	if l.step(Observed{PG: stuck}); l.writes() != nil {
		t.Fatal("too early")
	}
	stuck.Stuck = 5 * time.Second
	l.step(Observed{PG: stuck})
	if w := l.writes(); w == nil || !w.Refuse || w.End != cluster.SessionsWaiting {
		t.Fatalf("%+v", w)
	}
	l.facts()
	l.m.writes.stuck -= 20 * time.Second
	if w := l.writes(); w != nil || l.m.Status().Refuses == "" {
		t.Errorf("no standby is back: %+v", w)
	}
	if s := l.m.Status(); s.StuckMS < 25000 {
		t.Errorf("no progress for %d ms only", s.StuckMS)
	}
	l.facts(3)
	if w := l.writes(); w == nil || w.Refuse || l.m.Status().StuckMS != 0 {
		t.Errorf("a standby is back: %+v", w)
	}
}

func TestBacklogIsTold(t *testing.T) {
	l := newLab(t, 3, healthy(), nil)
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
