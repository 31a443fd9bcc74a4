// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// newSchedulingPrimary returns a primary whose repository was created at the given time.
func newSchedulingPrimary(t *testing.T, began time.Time) (*Archiver, *Repository, ClusterState) {
	t.Helper()
	a, state := newIdleArchiver(t), ClusterState{Cluster: "0123456789abcdef", Self: 1, Primary: true, Timeline: 1}
	a.SetState(state)
	a.status.Sent = 16 << 20
	repo, err := a.openRepository(t.Context(), state)
	if err == nil {
		repo.Began = began
		err = repo.writeJSON(t.Context(), repositoryIndex+repo.ID+".json", repo.Facts, false)
	}
	if err != nil {
		t.Fatal(err)
	}
	return a, repo, state
}

func storeBase(t *testing.T, repo *Repository, began time.Time) {
	t.Helper()
	b := BaseBackup{ID: baseID("pg2", began), Began: began, Start: cluster.Position{Timeline: 1, LSN: 16 << 20}, End: cluster.Position{Timeline: 1}}
	if err := repo.writeJSON(t.Context(), repo.baseMetadataKey(b.ID), b, false); err != nil {
		t.Fatal(err)
	}
}

// TestOutcomeOfARequest: an operator's request is answered when its own backup has ended, and succeeds only if that is
// in the bucket and no restore test has failed.
func TestOutcomeOfARequest(t *testing.T) {
	for _, c := range []struct {
		name, assigneeErr, testErr, want string
		stored                           bool
	}{
		{name: "complete", stored: true},
		{name: "failed", assigneeErr: "pg2: access denied", want: "pg2: access denied"},
		{name: "nothing stored, nothing said", want: "stopped or given up"},
		{name: "the restore test fails", stored: true, testErr: "no valid record", want: "no valid record"},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, repo, state := newSchedulingPrimary(t, time.Now())
			storeBase(t, repo, time.Now().Add(-time.Hour))
			state.Asked, state.Standbys = 1, []StandbyInfo{{ID: 2, Streams: true, Archives: true}}
			// An earlier failure does not delay it.
			ch := baseScheduler{key: state.shipperKey(), failedAt: map[cluster.Incarnation]time.Time{2: time.Now()}}
			step := func() { a.reportSchedule(&ch, a.schedule(t.Context(), &ch, state)) }
			step()
			if step(); a.published.Maker != 2 || a.published.Answered != 0 {
				t.Fatalf("while it is being taken: %+v", a.published)
			}
			if c.stored {
				storeBase(t, repo, time.UnixMilli(ch.job))
			}
			if err := repo.writeJSON(t.Context(), repo.restoreTestKey(), restoreTest{At: time.Now(), Error: c.testErr}, false); err != nil {
				t.Fatal(err)
			}
			state.Standbys[0].Made, state.Standbys[0].Failed = ch.job, c.assigneeErr
			if step(); a.published.Answered != 1 || !strings.Contains(a.published.Failure, c.want) || (c.want == "") != (a.published.Failure == "") {
				t.Errorf("%+v", a.published)
			}
		})
	}
}

// TestRequestWithoutStandbys: an operator is waiting, so the primary does not first wait for a standby.
func TestRequestWithoutStandbys(t *testing.T) {
	a, _, state := newSchedulingPrimary(t, time.Now())
	state.Standbys = []StandbyInfo{{ID: 2}}
	var c baseScheduler
	for asked, want := range []cluster.Incarnation{0, state.Self} {
		state.Asked = asked
		if err := a.schedule(t.Context(), &c, state); err != nil || c.assignee != want {
			t.Errorf("%d requests: the job goes to %d: %v", asked, c.assignee, err)
		}
	}
}

func TestBaseBackupDue(t *testing.T) {
	for _, c := range []struct {
		what  string
		bases []BaseBackup
		hole  cluster.LSN
		want  bool
	}{
		{"there is none", nil, 0, true},
		{"the last began an hour ago", basesFromDaysAgo(3, 2, 0), 0, false},
		{"the last began yesterday", basesFromDaysAgo(3, 1), 0, true},
		{"the last has a date in the future", basesFromDaysAgo(-300), 0, true},
		{"one has a date in the future, and the last began yesterday", sortByAge(noon, basesFromDaysAgo(3, -300, 1)), 0, true},
		{"one has a date in the future, and the last began an hour ago", sortByAge(noon, basesFromDaysAgo(3, -300, 0)), 0, false},
		{"WAL is missing behind the last", basesFromDaysAgo(3, 0), 101 * tinySegment, true},
		{"the file is missing in which the last begins", basesFromDaysAgo(3, 0), 100 * tinySegment, true},
	} {
		if why := replacementDue(noon, c.bases, c.hole, time.Time{}) + (cadence{}).due(noon, c.bases, 1<<40, tinySegment); (why != "") != c.want {
			t.Errorf("%s: %q", c.what, why)
		}
	}
}

// TestChooseStandby: a standby spares the primary the work, and a learner is best, because no commit waits for it.
func TestChooseStandby(t *testing.T) {
	all := []StandbyInfo{
		{ID: 2, Streams: true, Archives: true, Backlog: 9}, {ID: 3, Streams: true, Archives: true, Backlog: 1},
		{ID: 4, Learner: true, Archives: true}, {ID: 5, Streams: true},
	}
	choice := func(want cluster.Incarnation, failed ...cluster.Incarnation) {
		t.Helper()
		tried := map[cluster.Incarnation]time.Time{}
		for _, id := range failed {
			tried[id] = noon.Add(-time.Minute)
		}
		if got := chooseStandby(noon, all, tried); got != want {
			t.Errorf("%v could not: %d, not %d", failed, got, want)
		}
	}
	choice(3)
	choice(2, 3)
	choice(0, 2, 3)
	all[2].Streams = true
	choice(4)
}

// TestUnlistedIsTrouble: no base backup is scheduled without a listing, so the reason is reported.
func TestUnlistedIsTrouble(t *testing.T) {
	for _, name := range []string{"backups/old.json", "trial.json"} {
		a, state := newIdleArchiver(t), ClusterState{Cluster: "0123456789abcdef", Self: 1, Primary: true, Timeline: 1}
		a.SetState(state)
		a.status.Sent = 16 << 20
		repo, err := a.openRepository(t.Context(), state)
		if err == nil {
			err = repo.writeJSON(t.Context(), repo.key(name), "no description", false)
		}
		if err != nil {
			t.Fatal(err)
		}
		c := &baseScheduler{key: state.shipperKey()}
		if a.reportSchedule(c, a.schedule(t.Context(), c, state)); !strings.Contains(a.status.AllProblems().Trouble().String(), name) || !strings.Contains(a.status.AllProblems().Trouble().String(), "is damaged") {
			t.Errorf("%s: told %q", name, a.status.AllProblems().Trouble().String())
		}
	}
}

// TestWALGapIsReported: a WAL gap after the newest base backup is a problem until a base backup follows it.
func TestWALGapIsReported(t *testing.T) {
	a, state := newIdleArchiver(t), ClusterState{Cluster: "0123456789abcdef", Self: 1, Primary: true, Timeline: 1}
	var reported cluster.Archive
	a.Tell = func(now cluster.Archive) { reported = now }
	repo, err := a.openRepository(t.Context(), state)
	if err != nil {
		t.Fatal(err)
	}
	lin := state.lineage(repo)
	for _, n := range []uint64{1, 2, 4} {
		if err := repo.putCompressed(t.Context(), repo.walKey(lin.segmentName(n)), strings.NewReader("wal"), bucket.Options{}); err != nil {
			t.Fatal(err)
		}
	}
	a.SetState(state)
	a.status.Sent = lin.segmentStart(5)
	troubleWith := func(file uint64, age time.Duration) string {
		start := cluster.Position{Timeline: 1, LSN: lin.segmentStart(file)}
		b := BaseBackup{ID: fmt.Sprint(file), Began: time.Now().Add(-age), Ended: time.Now().Add(-age), Start: start, End: start}
		var c baseScheduler
		if err := errors.Join(repo.writeJSON(t.Context(), repo.baseMetadataKey(b.ID), b, false), a.schedule(t.Context(), &c, state)); err != nil {
			t.Fatal(err)
		}
		a.reportSchedule(&c, nil)
		return reported.AllProblems().Trouble().String()
	}
	if got := troubleWith(1, 2*time.Hour); !strings.Contains(got, "WAL is missing") || !strings.Contains(got, lin.segmentStart(3).String()) {
		t.Errorf("a base backup before the hole: %q", got)
	}
	if got := troubleWith(4, time.Hour); got != "" {
		t.Errorf("another one behind it: %q", got)
	}
}

// TestNoFirstBaseIsTrouble: WAL alone restores nothing, so a first base backup that fails or never ends is reported.
func TestNoFirstBaseIsTrouble(t *testing.T) {
	for what, happen := range map[string]func(*Archiver, *baseScheduler){
		"fails":      func(a *Archiver, c *baseScheduler) { a.status.Made = c.job },
		"never ends": func(_ *Archiver, c *baseScheduler) { c.began = c.began.Add(-2 * maxBaseAge) },
	} {
		a, state := newIdleArchiver(t), ClusterState{Cluster: "0123456789abcdef", Self: 1, Primary: true, Timeline: 1}
		a.SetState(state)
		a.status.Sent = 16 << 20
		var c baseScheduler
		if a.reportSchedule(&c, a.schedule(t.Context(), &c, state)); c.job == 0 || a.published.AllProblems().Trouble().String() != "" {
			t.Fatalf("while it is being taken: job %d, %q", c.job, a.published.AllProblems().Trouble().String())
		}
		happen(a, &c)
		if a.reportSchedule(&c, a.schedule(t.Context(), &c, state)); !strings.Contains(a.published.AllProblems().Trouble().String(), "nothing can be restored") {
			t.Errorf("it %s: %q", what, a.published.AllProblems().Trouble().String())
		}
	}
}

// TestInterruptedBackupIsRepeated: the only standby was restarted during its base backup.
func TestInterruptedBackupIsRepeated(t *testing.T) {
	state := ClusterState{Self: 1, Primary: true, Standbys: []StandbyInfo{{ID: 2, Streams: true, Archives: true}}}
	for want, bases := range map[time.Duration][]BaseBackup{2 * urgentWait: nil, standbyWait: {{Began: time.Now().Add(-maxBaseAge)}}} {
		a, now := newIdleArchiver(t), time.Now()
		sched := &baseScheduler{job: now.UnixMilli(), assignee: 2, failedAt: map[cluster.Incarnation]time.Time{}}
		sched.bases, sched.repo = bases, &Repository{}
		a.concludeJob(sched, state)
		for _, after := range []time.Duration{0, want, want + time.Second} {
			if a.assignIfDue(sched, state, now.Add(after)); (sched.assignee == state.Self) != (after > want) {
				t.Errorf("with %d base backups, the job is node %d's after %s", len(bases), sched.assignee, after)
			}
		}
	}
}
