// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// What the backup process tells PID 1. Its loops each record their results and problems here, under Archiver.mu, and the
// whole status is sent again whenever it has changed. Only the primary speaks for the archive; a standby reports its own
// work, and whether it could use the backups.

// problems are the conditions to report to an operator. Each is a text, and empty while it does not apply.
type problems struct {
	// Set by the loop that archives the WAL and the files that go with it.
	foreign      string // the backups may be another cluster's, so nothing is written
	noKey        string // the backups are encrypted, and this node lacks the key
	walArchiving string // WAL has waited too long for the archive
	walAwaited   string // the archive needs WAL that only a stopped node has
	config       string // the newest configuration is not stored
	store        string // nor is the newest key-value store

	// What that delay does to pg_wal. They count only while walArchiving is set.
	walKept    string // how much WAL is retained for the archive
	walDropped string // some of it had to be given up

	// Set by the audits, which list the bucket to find out what could really be restored.
	unlisted   string // the bucket cannot be listed
	unverified string // the last audit is too old to prove anything
	lost       string // a restore of the newest commits would lack objects
	unrepaired string // objects have vanished, and cannot be stored again
	shortened  string // earlier times can no longer be restored

	// Set by every node for itself, also as a standby.
	noAccess      string // it cannot read or write the bucket
	undecryptable string // it lacks a key that stored backups need

	// Set by the scheduler of base backups and restore tests.
	noBase      string // there is no usable base backup
	oldBase     string // the newest is overdue
	testFailed  string // the last restore test has failed
	testOverdue string // or is too long ago
	fallback    string // a standby failed to take the base backup, and another node took it

	// forerunner is about an earlier cluster's backups in the same bucket. Its code is empty while it does not apply.
	forerunner cluster.Problem

	// The last errors of archiving and of listing. They are no problems yet, since the next attempt may work, but
	// `pgquorum backup --wait` shows them at once.
	walError  string
	listError string
}

// problemsLocked lists all problems of the primary, causes first. The caller holds a.mu.
func (a *Archiver) problemsLocked() (l cluster.Problems) {
	const showWhy = "Run pgquorum backup --wait, which shows why"
	t, runTest := &a.problems, "Run pgquorum backup --wait, which runs one"
	// A trial is a restore test. It is skipped for lack of disk space, so asking for another would not help.
	if a.status.TrialSkipped != "" {
		runTest = "Enlarge the volumes and run pgquorum backup --wait, or test restores elsewhere and set PGQUORUM_BACKUP_TRIAL=no"
	}
	behind := t.walArchiving
	if behind != "" && t.walKept != "" {
		behind += "; " + t.walKept
	}
	l.Add("backup_foreign_writer", cluster.SeverityError, t.foreign, takeOverRemedy)
	l.Add("backup_key_missing", cluster.SeverityError, t.noKey, lostKeyHint)
	l.Add(cluster.ProblemBackupBehind, cluster.SeverityError, behind, "")
	l.Add("backup_wal_dropped", cluster.SeverityError, t.walDropped, "That backup begins by itself when archiving works again")
	l.Add("backup_wal_awaited", cluster.SeverityError, t.walAwaited, "Start the stopped nodes")
	l.Add("backup_audit_failed", cluster.SeverityError, t.unlisted, "")
	l.Add("backup_unverified", cluster.SeverityError, t.unverified, "Check that the primary can read and list the bucket")
	a.addOwnProblemsLocked(&l)
	l.Add("backup_incomplete", cluster.SeverityError, t.lost, "")
	l.Add("backup_repair_failed", cluster.SeverityError, t.unrepaired, "")
	l.Add(cluster.ProblemBackupFailing, cluster.SeverityError, t.noBase, showWhy)
	l.Add(cluster.ProblemBackupOld, cluster.SeverityError, t.oldBase, showWhy)
	l.Add("backup_test_failed", cluster.SeverityError, t.testFailed, "")
	l.Add(cluster.ProblemBackupUntested, cluster.SeverityError, t.testOverdue, runTest)
	l.Add("backup_config_behind", cluster.SeverityError, t.config, "")
	l.Add("backup_store_behind", cluster.SeverityError, t.store, "")
	l.Add(cluster.ProblemBackupWindow, cluster.SeverityWarning, t.shortened, "Unless the bucket had an outage, find out what deletes objects there")
	l.Add("backup_fallback", cluster.SeverityWarning, t.fallback, "Remove the cause, and run pgquorum backup --wait")
	l.Add("backup_key_differs", cluster.SeverityWarning, keyDifference(a.Node, a.status.Key, a.state.Standbys), "Give all nodes the same PGQUORUM_BACKUP_KEY")
	if t.forerunner.Code != "" {
		l = append(l, t.forerunner)
	}
	for _, code := range []cluster.ProblemCode{cluster.ProblemBackupFailing, cluster.ProblemBackupOld, cluster.ProblemBackupUntested, "backup_test_failed", "backup_fallback"} {
		l.Advise(code, "pgquorum backup --wait")
	}
	return withSubject(l)
}

func withSubject(l cluster.Problems) cluster.Problems {
	for i := range l {
		l[i].Summary = "backups: " + l[i].Summary
	}
	return l
}

// addOwnProblemsLocked adds what keeps this node from using the backups. The caller holds a.mu.
func (a *Archiver) addOwnProblemsLocked(l *cluster.Problems) {
	l.Add("backup_inaccessible", cluster.SeverityError, a.problems.noAccess, "Give all nodes the same bucket or shared directory, and the right to read and write there")
	if a.problems.undecryptable == "" {
		return
	}
	p := cluster.NewProblem("backup_undecryptable", cluster.SeverityError, a.problems.undecryptable,
		"Add that key, after a comma if there is another. pgquorum backups marks the backups that need it")
	if keyDifference(a.Node, a.status.Key, a.state.Standbys) != "" { // a new key may be on its way to this node
		p.Severity = cluster.SeverityWarning
	}
	*l = append(*l, p)
}

// updateStatus applies change to the archive status and publishes the result.
func (a *Archiver) updateStatus(change func(*cluster.Archive, *problems)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change(&a.status, &a.problems)
	a.publishLocked()
}

// publishLocked reports the status if it has changed. Only the primary reports on the archive as a whole. The caller
// holds a.mu.
func (a *Archiver) publishLocked() {
	a.status.KeepS = int64(a.Keep.Seconds())
	a.status.KeepMonthly, a.status.KeepEarlierS = a.KeepMonthly, int64(a.KeepEarlier.Seconds())
	now := nodeStatus(a.status)
	if a.state.Primary {
		a.status = a.status.WithProblems(a.problemsLocked())
		a.status.AgeS = int64(time.Since(a.caughtUpAt).Seconds())
		a.status.MaxAgeS = int64((a.cadence().interval() + baseGrace).Seconds())
		a.status.Blocked = cmp.Or(a.problems.walError, a.problems.listError)
		now = a.status
	} else {
		var own cluster.Problems
		a.addOwnProblemsLocked(&own)
		now.Problems = a.published.Problems // an unchanged list keeps its address
		now = now.WithProblems(withSubject(own))
	}
	if now != a.published {
		a.published = now
		a.Tell(now)
	}
}

// nodeStatus returns the fields that every node reports about its own work.
func nodeStatus(s cluster.Archive) cluster.Archive {
	return cluster.Archive{Oldest: s.Oldest, KeepS: s.KeepS, Made: s.Made, Failed: s.Failed, FoundDamage: s.FoundDamage, Doing: s.Doing,
		Awaits: s.Awaits, Volume: s.Volume, Key: s.Key, Inquiry: s.Inquiry, KeepMonthly: s.KeepMonthly, KeepEarlierS: s.KeepEarlierS}
}

// withBucketStatus returns s with the fields of other that describe the bucket. They stay valid across a failover.
func withBucketStatus(s, other cluster.Archive) cluster.Archive {
	s.Last, s.Since, s.Tried, s.TriedS = other.Last, other.Since, other.Tried, other.TriedS
	s.TrialOverdue, s.TrialSkipped = other.TrialOverdue, other.TrialSkipped
	s.Checked, s.Encrypted = other.Checked, other.Encrypted
	return s
}
