// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestBackupsMissing: a primary without PGQUORUM_BACKUP among nodes with it is in trouble, and so is any node that has
// lost it (PROTOCOL 19.15).
func TestBackupsMissing(t *testing.T) {
	expect := func(l *harness, want string) {
		t.Helper()
		if s := l.m.Status(); !strings.Contains(troubleOf(s), want) || (troubleOf(s) != "") != (want != "") || s.BackupsExpected != (want != "") {
			t.Errorf("trouble %q, expected %t; want %q", troubleOf(s), s.BackupsExpected, want)
		}
	}
	p := newPrimary(t)
	expect(p, "")
	p.receive(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Streaming: true, Known: true, Archive: &cluster.Archive{}}})
	expect(p, "the primary has no PGQUORUM_BACKUP")
	l := newHarness(t, 2, healthyState(), nil)
	l.step(BackupSettings{Lost: true})
	expect(l, "was set on this node and is missing now")
}

// TestRestoreIgnored: the status reports that if PGQUORUM_RESTORE is set and the data came another way.
func TestRestoreIgnored(t *testing.T) {
	blank := healthyState()
	blank.Phase, blank.Epochs = cluster.PhaseBlank, nil
	for _, c := range []struct {
		name  string
		self  cluster.Incarnation
		first *cluster.State
		disk  cluster.DiskKind
		want  bool
	}{
		{"the founder restores", 1, blank, cluster.DiskEmpty, false},
		{"the founder has adopted data", 1, blank, cluster.DiskPresent, true},
		{"it copies what the founder restores", 2, blank, cluster.DiskEmpty, false},
		{"an empty volume joins old data", 2, healthyState(), cluster.DiskEmpty, true},
	} {
		l := newHarness(t, c.self, c.first, nil)
		l.step(BackupSettings{Restore: true})
		if l.latestTask(TaskInspect) != nil {
			l.finishTask(TaskInspect, Result{Disk: c.disk})
		}
		l.step(Applied{Index: 200, State: healthyState()})
		if advice := strings.Join(l.m.Status().Advice, " "); strings.Contains(advice, "PGQUORUM_RESTORE has no effect") != c.want {
			t.Errorf("%s: %q", c.name, advice)
		}
	}
}

// TestBackupRequest: the answer reports that nothing is saved yet. A takeover requires signs of another cluster, and is
// answered when it is committed.
func TestBackupRequest(t *testing.T) {
	l := newPrimary(t)
	l.m.opt.Archive = true
	answer := func() (r cluster.Response) {
		for _, a := range l.out {
			if a, ok := a.(Answer); ok {
				r = a.Response
			}
		}
		return r
	}
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpBackup}})
	if r := answer(); !r.OK || !strings.Contains(r.Msg, "nothing is saved yet") || !strings.Contains(r.Msg, "--wait") {
		t.Errorf("%+v", r)
	}
	takeover := Requested{Request: cluster.Request{ID: 2, Op: cluster.OpBackup, TakeOver: true}}
	if l.step(takeover); !strings.Contains(answer().Msg, "nothing to take over") {
		t.Errorf("without signs of another cluster: %+v", answer())
	}
	l.step(ArchiveSeen{Archive: cluster.Archive{Doubt: true}})
	for _, a := range l.step(takeover) {
		if p, ok := a.(Propose); ok && p.Command.MoveArchive != nil && answer().ID == 0 {
			l.apply(p.Command)
		}
	}
	if r := answer(); !r.OK || l.st.ArchiveFolder == "" || l.m.Status().Archive.Asked != 2 {
		t.Errorf("%+v, folder %q", r, l.st.ArchiveFolder)
	}
}

// TestSkippedRestoreTestIsShown: the reason is advice at once, and is not repeated when it has become trouble.
func TestSkippedRestoreTestIsShown(t *testing.T) {
	const why = "b has too little free space"
	l := newPrimary(t)
	l.m.opt.Archive = true
	for _, want := range []bool{true, false} {
		l.step(ArchiveSeen{Archive: cluster.Archive{TrialSkipped: why, TrialOverdue: !want}})
		if s := l.m.Status(); strings.Contains(strings.Join(s.Advice, "\n"), "the restore test was skipped: "+why) != want {
			t.Errorf("overdue: %t: %q", !want, s.Advice)
		}
	}
}

// TestBackupAdvanced: the backup process is woken for each step of a base backup, and not for ordinary archiving.
func TestBackupAdvanced(t *testing.T) {
	p, advanced := newPrimary(t), make(chan struct{}, 1)
	loop := &Loop{m: p.m, opt: LoopOptions{BackupAdvanced: advanced}}
	for _, c := range []struct {
		what             string
		primary, standby cluster.Archive
		want             bool
	}{
		{"WAL is archived", cluster.Archive{Sent: 10}, cluster.Archive{}, false},
		{"it is assigned", cluster.Archive{Sent: 10, Order: 1}, cluster.Archive{}, true},
		{"it copies", cluster.Archive{Sent: 20, Order: 1}, cluster.Archive{Doing: "copying"}, false},
		{"it needs WAL", cluster.Archive{Sent: 20, Order: 1}, cluster.Archive{Awaits: 30}, true},
		{"that is archived", cluster.Archive{Sent: 30, Order: 1}, cluster.Archive{Awaits: 30}, true},
		{"it is finished", cluster.Archive{Sent: 30, Order: 1}, cluster.Archive{Awaits: 30, Made: 1}, true},
	} {
		p.step(ArchiveSeen{Archive: c.primary})
		p.receive(2, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Streaming: true, Known: true, Archive: &c.standby}})
		loop.reportBackup()
		if woken := len(advanced) > 0; woken != c.want {
			t.Fatalf("%s: woken: %t", c.what, woken)
		} else if woken {
			<-advanced
		}
	}
}

// TestOwnBackupEndsAfterThePoll: on the only node, the end of a base backup is newer than the last poll of Postgres.
func TestOwnBackupEndsAfterThePoll(t *testing.T) {
	p := newPrimary(t)
	facts := p.m.pg
	facts.Position.LSN += 100
	p.step(ArchiveSeen{Archive: cluster.Archive{Awaits: facts.Position.LSN}})
	before := p.m.backups.stage()
	if _, interval := p.m.PollInterval(); interval != Beat {
		t.Errorf("the next poll is in %s", interval)
	}
	p.step(Observed{PG: facts})
	if p.m.backups.stage() == before || p.m.backups.awaitsPoll() {
		t.Error("the backup process is not woken by the poll")
	}
}

func TestBackupProblemsAreAllReported(t *testing.T) {
	l := newPrimary(t)
	l.m.opt.Archive = true
	l.step(ArchiveSeen{Archive: cluster.Archive{}.WithProblems(cluster.Problems{{Code: "one", Summary: "a"}, {Code: "two", Summary: "b"}})})
	if s := l.m.Status(); len(s.Problems.With("one", "two")) != 2 {
		t.Errorf("%+v", s.Problems)
	}
}
