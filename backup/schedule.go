// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// The primary decides when a base backup is due and which node takes it, preferably a standby. It does so once it is
// the writer, that is, has made sure that no other cluster uses its repository (its folder in the bucket).
//
//  1. An audit lists the repository. The schedule goes by those findings, so a new primary needs nothing handed over.
//  2. The primary publishes a job in its status: Order is its ID, and Maker the assigned node.
//  3. That node takes the backup, and reports the ID as Made. A job also ends if its node falls silent.
//  4. Another audit decides whether the job has succeeded. If not, that node is passed over for a while.
//
// Operators' requests are counted: Asked is how many there have been, and Answered how many have a result.

const (
	standbyWait     = 10 * time.Minute         // how long to wait for a standby before the primary takes the backup itself
	urgentWait      = 15 * time.Second         // the same while the present cannot be restored; each failure doubles it
	jobStallTimeout = time.Minute              // a job whose node shows no progress for so long is reassigned
	maxBaseAge      = baseInterval + baseGrace // no younger base backup is reported as old
	baseWALTimeout  = 30 * time.Minute         // how long a base backup waits for an archive that does not advance
)

// baseScheduler is the primary's state for scheduling base backups.
type baseScheduler struct {
	key       shipperKey // the cluster, timeline and folder; the state begins afresh when they change
	began     time.Time  // when this node became the primary
	requested int        // ClusterState.Asked when the last job was assigned
	// auditor has the findings of the last audit. bases are the base backups that have all their files, oldest first.
	// gap is the first missing segment after the last of them, and lostFile an object that the newest has lost. since
	// is the earliest time that can be restored, or zero. listedAt is the time of that audit, dueAt that of the next
	// (zero: at once), and lostAt when an object was last found missing.
	auditor
	askedAtAudit int  // the last ClusterState.Asked that caused an audit: a request begins with one
	keyLost      bool // the newest base backup cannot be decrypted, and no rollout of a key is under way

	job         int64 // ID of the running job: when it was assigned, in Unix milliseconds
	assignee    cluster.Incarnation
	progressAt  time.Time                         // when the assignee last showed progress
	dueSince    time.Time                         // since when a base backup is due and no node can take it
	neededSince time.Time                         // since when one is due, however many attempts have failed
	failedAt    map[cluster.Incarnation]time.Time // when a job last failed on each node
	excused     bool                              // the last job failed, and is not in failedAt
	failures    int                               // of jobs in a row
	again       bool                              // the last backup has damaged pages: another node takes one at once

	answered int    // the value of requested when the last requested job ended
	failure  string // why that job's backup cannot be restored
}

// runScheduler audits the repository and assigns base backups, while this node is the writer.
func (a *Archiver) runScheduler(ctx context.Context) {
	var sched baseScheduler
	logged := ""
	for ctx.Err() == nil {
		state, changed := a.currentState()
		if a.writerFor(state) == nil {
			wait(ctx, changed, pollInterval)
			continue
		}
		err := a.schedule(ctx, &sched, state)
		if text := fmt.Sprint(err); text != logged {
			logged = text
			if err != nil {
				a.Log.Warn("the base backups cannot be listed", "err", err)
			}
		}
		a.reportSchedule(&sched, err)
		wait(ctx, changed, sched.recheckAfter(time.Now()))
	}
}

// assignedJob returns the job that the primary has given to this node, or zero.
func (a *Archiver) assignedJob(state ClusterState) int64 {
	// A standby reads the job from the primary's report (Told), and the primary from its own status.
	told, writes := state.Told, a.writerFor(state) != nil
	if writes {
		a.mu.Lock()
		told = a.status
		a.mu.Unlock()
	}
	if state.Cluster == "" || (!writes && !state.Follows) || told.Maker != state.Self {
		return 0
	}
	return told.Order
}

// runBaseBackups takes the base backups that the primary assigns to this node.
func (a *Archiver) runBaseBackups(ctx context.Context) {
	var finished int64
	for ctx.Err() == nil {
		state, changed := a.currentState()
		job := a.assignedJob(state)
		if job == 0 || job == finished {
			wait(ctx, changed, time.Minute)
			continue
		}
		err := a.takeBaseBackup(ctx, state, time.UnixMilli(job))
		failed := ""
		if err != nil {
			a.Log.Warn("base backup failed", "err", err)
			failed = fmt.Sprintf("%s: %.1000s", a.Node, err)
		}
		finished = job
		a.updateStatus(func(out *cluster.Archive, _ *problems) {
			out.Made, out.Failed, out.FoundDamage, out.Doing = job, failed, errors.Is(err, errDamaged), ""
			a.wakeLocked()
		})
	}
}

// recheckAfter is short just after a base backup has begun: a request in the same second waits for an ID of its own.
func (sched *baseScheduler) recheckAfter(now time.Time) time.Duration {
	if n := len(sched.bases); n > 0 && now.Sub(sched.bases[n-1].Began).Abs() < 2*time.Second {
		return time.Second
	}
	return 10 * time.Second
}

// schedule concludes a finished job, and assigns a new one when a base backup is due.
func (a *Archiver) schedule(ctx context.Context, sched *baseScheduler, state ClusterState) error {
	if sched.key != state.shipperKey() {
		*sched = baseScheduler{key: state.shipperKey(), began: time.Now(), requested: sched.requested,
			failedAt: map[cluster.Incarnation]time.Time{}}
	}
	ended := sched.job != 0 && !a.jobRunning(sched, state, time.Now())
	if (ended && sched.listErr == nil) || state.Asked != sched.askedAtAudit {
		sched.dueAt, sched.askedAtAudit = time.Time{}, state.Asked
	}
	// The backup that ends an unrestorable time counts before its restore test has ended, which can take hours.
	if sched.job != 0 && sched.since.IsZero() && sched.listErr == nil && time.Since(sched.listedAt) > auditAgain {
		sched.dueAt = time.Time{}
	}
	if err := a.auditIfDue(ctx, &sched.auditor, state); err != nil || sched.listedAt.IsZero() {
		return err
	}
	sched.keyLost = sched.undecryptable.newest && keyDifference(a.Node, cmp.Or(currentKey(a.Bucket), noKey), state.Standbys) == ""
	if ended {
		a.concludeJob(sched, state)
	}
	if sched.job == 0 && !sched.lostTail { // a base backup needs the unfinished segment, so that is sent again first
		a.assignIfDue(sched, state, time.Now())
	}
	return nil
}

// counted returns the findings that the schedule goes by. Damaged base backups count while no better one can be taken
// (PROTOCOL 24.7).
func (sched *baseScheduler) counted(state ClusterState) findings {
	// If every node that could take one has damaged pages, the next would be no better.
	if state.noCleanCopy() {
		return sched.withDamaged
	}
	return sched.findings
}

// concludeJob judges a job that has ended by the audit that followed it, and answers the request that caused it.
func (a *Archiver) concludeJob(sched *baseScheduler, state ClusterState) {
	have := sched.counted(state)
	n := len(have.bases)
	failed := n == 0 || have.bases[n-1].Began.UnixMilli() < sched.job || have.gap != 0 || sched.keyLost
	// A loss during the job is not the node's fault. But a bucket that keeps losing must not cause backup after backup.
	sched.excused = failed && !sched.excused && sched.lostAt.UnixMilli() > sched.job
	if failed && !sched.excused {
		sched.failedAt[sched.assignee] = time.Now()
	}
	sched.failures++
	if !failed {
		sched.failures, sched.neededSince = 0, time.Time{}
	}
	damaged := slices.ContainsFunc(sched.withDamaged.bases, func(b BaseBackup) bool { return b.Began.UnixMilli() == sched.job && len(b.Damage) > 0 })
	otherNode := chooseStandby(time.Now(), state.backupCandidates(), sched.failedAt) != 0 || (!state.Damaged && sched.assignee != state.Self)
	sched.again = damaged && otherNode && !state.noCleanCopy()
	if sched.requested > sched.answered && !sched.again {
		sched.answered, sched.failure = sched.requested, sched.jobFailure(a.assigneeError(sched, state))
	}
	sched.job, sched.assignee = 0, 0
}

// assignIfDue begins a job if there is a reason for one, and a node to take it. Of several reasons, the last is logged.
func (a *Archiver) assignIfDue(sched *baseScheduler, state ClusterState, now time.Time) {
	a.mu.Lock()
	sent := a.status.Sent
	a.mu.Unlock()
	// The cadence is the regular schedule: daily or, with onChange, by the amount of WAL.
	usual, have := a.cadence(), sched.counted(state)
	usual.onChange = usual.onChange && (sched.lastTest.Error == "" || a.NoTrial) // only a base backup repeats the test
	why := cmp.Or(replacementDue(now, have.bases, have.gap, sched.keyUsed.Since), usual.due(now, have.bases, sent, sched.repo.Segment))
	sched.neededSince = cmp.Or(sched.neededSince, now)
	if why == "" {
		sched.neededSince = time.Time{}
	}
	if n := len(have.bases); n > 0 && preloadsMoreThan(a.DataDir, have.bases[n-1]) {
		why = "the server preloads a new library"
	}
	if sched.keyLost {
		why = "a key for the last one is missing"
	}
	if have.lostFile != "" {
		why = "the last one has lost " + have.lostFile
	}
	if sched.again {
		why = "the last one has damaged pages"
	}
	if state.Asked > sched.requested {
		why = "requested by an operator"
		clear(sched.failedAt) // the cause of the last failures may be gone
	}
	if n := len(have.bases); n > 0 && have.bases[n-1].Began.Unix() == now.Unix() { // it would get the ID of the last one
		return
	}
	if why == "" {
		return
	}
	sched.assignee = chooseStandby(now, state.backupCandidates(), sched.failedAt)
	if sched.dueSince.IsZero() {
		sched.dueSince = now
	}
	if sched.assignee == 0 && sched.fallsToPrimary(state, now) {
		sched.assignee = state.Self
	}
	if sched.assignee != 0 {
		a.Log.Info("a base backup begins", "reason", why, "node", sched.assignee.String())
		sched.job, sched.progressAt, sched.dueSince, sched.requested = now.UnixMilli(), now, time.Time{}, state.Asked
		sched.again = false
	}
}

// primaryWait is how long the primary waits for a standby, or after a failure of its own. The standbys of a new cluster may
// still be cloning, and get the usual time.
func (sched *baseScheduler) primaryWait() time.Duration {
	lost := sched.gap != 0 || sched.lostFile != "" || sched.keyLost
	if lost || (len(sched.bases) == 0 && (sched.failures > 0 || !sched.lostAt.IsZero())) {
		return min(urgentWait<<min(sched.failures, 10), standbyWait)
	}
	return standbyWait
}

// fallsToPrimary reports whether the primary takes a base backup that no standby can. A damaged one does so only on
// request, or if no copy is clean: backups that do not count would fill the bucket.
func (sched *baseScheduler) fallsToPrimary(state ClusterState, now time.Time) bool {
	if state.Asked > sched.requested || sched.again {
		return true
	}
	last, failed := sched.failedAt[state.Self]
	counts := !state.Damaged || state.noCleanCopy()
	return counts && (len(state.Standbys) == 0 || now.Sub(sched.dueSince) > sched.primaryWait()) && (!failed || now.Sub(last) >= sched.primaryWait())
}

// assigneeError returns the error that the assignee reported for the job, or "".
func (a *Archiver) assigneeError(sched *baseScheduler, state ClusterState) string {
	if sched.assignee == state.Self {
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.status.Failed
	}
	for _, s := range state.Standbys {
		if s.ID == sched.assignee && s.Made == sched.job {
			return s.Failed
		}
	}
	return ""
}

// jobFailure returns why the backup of a finished job cannot be restored, or "" if it can. The contents of the bucket
// decide, not the assignee's report.
func (sched *baseScheduler) jobFailure(assigneeErr string) string {
	switch {
	case !slices.ContainsFunc(sched.bases, func(b BaseBackup) bool { return b.Began.UnixMilli() == sched.job }):
		return cmp.Or(assigneeErr, "the node assigned to take it has stopped or given up: see the logs of the nodes")
	case sched.missing != "":
		return "WAL is missing in the archive: " + sched.missing
	case sched.keyLost:
		return sched.undecryptable.problem()
	}
	return sched.lastTest.failureProblem()
}

// jobRunning reports whether the assignee is still working on the job.
func (a *Archiver) jobRunning(sched *baseScheduler, state ClusterState, now time.Time) bool {
	if sched.assignee == state.Self {
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.status.Made != sched.job
	}
	for _, s := range state.Standbys {
		if s.ID != sched.assignee || s.Made == sched.job {
			continue
		}
		if s.Doing != "" {
			sched.progressAt = now
		}
		return now.Sub(sched.progressAt) < jobStallTimeout
	}
	return false
}

// reportSchedule publishes the running job and any problem with base backups.
func (a *Archiver) reportSchedule(sched *baseScheduler, err error) {
	a.updateStatus(func(out *cluster.Archive, t *problems) {
		if out.Order != sched.job {
			a.wakeLocked() // it may be this node's
		}
		out.Order, out.Maker, t.noBase, t.oldBase = sched.job, sched.assignee, "", ""
		out.Answered, out.Failure = sched.answered, sched.failure
		if err != nil || sched.listedAt.IsZero() {
			return
		}
		t.fallback = describeFallback(sched.bases, a.state.Standbys, sched.failedAt)
		if n := len(sched.bases); n == 0 || sched.bases[n-1].Began.UnixMilli() != sched.job { // or its test may be running
			a.reportRestoreTest(&sched.auditor, out, t)
		}
		switch {
		case len(sched.bases) == 0 && len(sched.withDamaged.bases) > 0:
			t.noBase = "every base backup has damaged pages, which a restore would have too"
		case len(sched.bases) == 0 && (len(sched.failedAt) > 0 || time.Since(sched.began) > maxBaseAge):
			t.noBase = "the first base backup could not be taken, so nothing can be restored yet"
		case len(sched.bases) > 0 && sched.isOverdue(time.Now(), a.cadence()):
			t.oldBase = "the newest base backup is from " +
				sched.bases[len(sched.bases)-1].Began.Format(time.RFC3339) + ", and no newer one could be taken"
			if all := sched.withDamaged.bases; len(all) > 0 && len(all[len(all)-1].Damage) > 0 {
				t.oldBase += " without damaged pages"
			}
		}
	})
}

// isOverdue reports whether the newest base backup should long have had a successor.
func (sched *baseScheduler) isOverdue(now time.Time, c cadence) bool {
	age := now.Sub(sched.bases[len(sched.bases)-1].Began)
	return age > c.interval()+baseGrace || (age > maxBaseAge && now.Sub(cmp.Or(sched.neededSince, now)) > baseGrace)
}

func (a *Archiver) reportRestoreTest(au *auditor, out *cluster.Archive, t *problems) {
	test := au.lastTest
	t.testFailed, t.testOverdue, out.TrialSkipped = test.failureProblem(), "", ""
	if !a.NoTrial {
		out.TrialSkipped = test.Skipped
		if t.testFailed == "" && len(au.bases) > 0 {
			t.testOverdue = test.overdueProblem(time.Now(), au.repo.Began, a.cadence())
		}
	}
	out.TrialOverdue, out.Tried, out.TriedS = t.testFailed != "" || t.testOverdue != "", 0, 0
	if !test.At.IsZero() && test.Error == "" {
		out.Tried, out.TriedS = test.At.Unix(), int64(test.Took.Seconds())
	}
}

// replacementDue returns why the newest base backup will not do, or "". gap is the start of the first missing segment that
// it needs, which may be the segment it begins in.
func replacementDue(now time.Time, bases []BaseBackup, gap cluster.LSN, keySince time.Time) string {
	if len(bases) == 0 {
		return ""
	}
	last := bases[len(bases)-1]
	switch {
	case gap != 0:
		return "WAL is missing after the last one"
	case last.Began.Before(keySince) && now.After(keySince):
		return "the encryption key has changed"
	case last.isFutureDated(now):
		return "the date of the last one is in the future"
	}
	return ""
}

// chooseStandby picks the standby to take a base backup, preferring learners, which no commit waits for. failedAt holds
// the nodes that failed, and when. It returns zero if only the primary is left.
func chooseStandby(now time.Time, all []StandbyInfo, failedAt map[cluster.Incarnation]time.Time) cluster.Incarnation {
	var best *StandbyInfo
	for i := range all {
		c := &all[i]
		if at, ok := failedAt[c.ID]; !c.Streams || !c.Archives || (ok && now.Sub(at) < time.Hour) {
			continue
		}
		if best == nil || (c.Learner && !best.Learner) || (c.Learner == best.Learner && c.Backlog < best.Backlog) {
			best = c
		}
	}
	if best == nil {
		return 0
	}
	return best.ID
}
