// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	catalogInterval = 6 * time.Hour
	standbyWait     = 10 * time.Minute // how long to wait for a standby before the primary takes the backup itself
	jobStallTimeout = time.Minute      // a job whose node shows no progress for so long is reassigned
	maxBaseAge      = 36 * time.Hour   // age of the newest base backup at which a problem is reported
	baseWALTimeout  = 30 * time.Minute // how long a base backup waits for an archive that does not advance
)

// baseScheduler is the primary's state for scheduling base backups.
type baseScheduler struct {
	key       shipperKey
	began     time.Time // when this node became the primary
	requested int
	listedAt  time.Time
	bases     []BaseBackup
	gap       cluster.LSN // the first missing WAL after the newest base backup; zero: none
	keySince  time.Time   // when the repository got its present key

	job        int64 // ID of the running job: when it was assigned, in Unix milliseconds
	assignee   cluster.Incarnation
	progressAt time.Time // when the assignee last showed progress
	dueSince   time.Time // since when a base backup is due and no node can take it
	failedAt   map[cluster.Incarnation]time.Time

	lastTest restoreTest
	answered int    // the value of requested when the last requested job ended
	failure  string // why that job's backup cannot be restored
}

// runBaseBackups takes the base backups that the primary assigns to this node. On the primary it also schedules them.
func (a *Archiver) runBaseBackups(ctx context.Context) {
	var sched baseScheduler
	var finished int64
	logged := ""
	for ctx.Err() == nil {
		state, changed := a.currentState()
		if state.Cluster == "" || !state.Primary && !state.Follows || state.Primary && a.writerFor(state) == nil {
			wait(ctx, changed, pollInterval)
			continue
		}
		job, assignee := state.Told.Order, state.Told.Maker
		if state.Primary {
			err := a.schedule(ctx, &sched, state)
			if text := fmt.Sprint(err); text != logged {
				if logged = text; err != nil {
					a.Log.Warn("the base backups cannot be listed", "err", err)
				}
			}
			a.reportSchedule(&sched, err)
			job, assignee = sched.job, sched.assignee
		}
		if assignee != state.Self || job == finished {
			wait(ctx, changed, sched.recheckAfter(time.Now()))
			continue
		}
		err := a.takeBaseBackup(ctx, state, time.UnixMilli(job))
		failed := ""
		if err != nil {
			a.Log.Warn("base backup failed", "err", err)
			failed = fmt.Sprintf("%s: %.1000s", a.Node, err)
		}
		finished = job
		a.updateStatus(func(out *cluster.Archive, _ *problems) { out.Made, out.Failed, out.Doing = job, failed, "" })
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
	if err := a.refreshCatalog(ctx, sched, state); err != nil || sched.listedAt.IsZero() {
		return err
	}
	now := time.Now()
	if sched.job != 0 {
		if a.jobRunning(sched, state, now) {
			return nil
		}
		sched.listedAt = time.Time{}
		if err := a.refreshCatalog(ctx, sched, state); err != nil {
			return err
		}
		if n := len(sched.bases); n == 0 || sched.bases[n-1].Began.UnixMilli() < sched.job {
			sched.failedAt[sched.assignee] = now
		}
		if sched.requested > sched.answered {
			sched.answered, sched.failure = sched.requested, sched.jobFailure(a.assigneeError(sched, state))
		}
		sched.job, sched.assignee = 0, 0
	}
	why := baseBackupDue(now, a.Daily, sched.bases, sched.gap, sched.keySince)
	if state.Asked > sched.requested {
		why = "requested by an operator"
		clear(sched.failedAt) // the cause of the last failures may be gone
	}
	if n := len(sched.bases); n > 0 && sched.bases[n-1].Began.Unix() == now.Unix() { // it would get the ID of the last one
		return nil
	}
	if why == "" {
		return nil
	}
	sched.assignee = chooseStandby(now, state.Standbys, sched.failedAt)
	if sched.dueSince.IsZero() {
		sched.dueSince = now
	}
	if sched.assignee == 0 && (len(state.Standbys) == 0 || state.Asked > sched.requested ||
		now.Sub(sched.dueSince) > standbyWait) {
		if last, ok := sched.failedAt[state.Self]; ok && now.Sub(last) < standbyWait {
			return nil
		}
		sched.assignee = state.Self
	}
	if sched.assignee != 0 {
		a.Log.Info("a base backup begins", "reason", why, "node", sched.assignee.String())
		sched.job, sched.progressAt, sched.dueSince, sched.requested = now.UnixMilli(), now, time.Time{}, state.Asked
	}
	return nil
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
	case sched.gap != 0:
		return "WAL is missing in the archive at " + sched.gap.String()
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

// refreshCatalog lists the base backups, and checks that the WAL after the newest one has no gap.
func (a *Archiver) refreshCatalog(ctx context.Context, sched *baseScheduler, state ClusterState) (err error) {
	a.mu.Lock()
	sent, gap := a.status.Sent, a.newGap
	a.newGap = false
	a.mu.Unlock()
	defer func() {
		if err != nil && gap { // an unreachable bucket must not hide the gap
			a.mu.Lock()
			a.newGap = true
			a.mu.Unlock()
		}
	}()
	if sent == 0 || time.Since(sched.listedAt) < catalogInterval && !gap { // the archive may still be empty
		return nil
	}
	repo, err := a.openRepository(ctx, state)
	if err != nil {
		return err
	}
	bases, err := repo.BaseBackups(ctx)
	if err != nil {
		return err
	}
	names, err := repo.listWAL(ctx)
	if err != nil {
		return err
	}
	lin := state.lineage(repo)
	if err := repo.archiveHistory(ctx, lin); err != nil { // a lifecycle rule may have expired it
		return err
	}
	t, err := repo.lastRestoreTest(ctx)
	if err != nil {
		return err
	}
	key, err := repo.readKeyRecord(ctx)
	if err != nil {
		return err
	}
	bases, sched.keySince = lin.filterBases(bases), key.Since
	sched.bases, sched.gap, sched.lastTest, sched.listedAt = bases, 0, t, time.Now()
	if len(bases) > 0 {
		sched.gap = firstGap(names, lin, bases[len(bases)-1].Start.LSN, sent)
	}
	a.updateStatus(func(out *cluster.Archive, tr *problems) {
		out.Last, out.Since, out.Tried, out.TriedS = nil, 0, 0, 0
		if n := len(bases); n > 0 {
			b := bases[n-1]
			out.Last = &cluster.BaseBackup{At: b.Began.Unix(), Node: cluster.NodeName(b.Node), Bytes: b.Bytes,
				Stored: b.Stored}
			out.Since = nextSecond(recoverableSince(names, lin, bases, sent)).Unix()
		}
		if tr.restoreTest = t.failureProblem(); tr.restoreTest == "" && !a.NoTrial && len(bases) > 0 {
			tr.restoreTest = t.overdueProblem(time.Now(), repo.Began)
		}
		if out.TrialSkipped = t.Skipped; a.NoTrial {
			out.TrialSkipped = ""
		}
		if out.TrialOverdue = tr.restoreTest != ""; !t.At.IsZero() && t.Error == "" {
			out.Tried, out.TriedS = t.At.Unix(), int64(t.Took.Seconds())
		}
	})
	return nil
}

// reportSchedule publishes the running job and any problem with base backups.
func (a *Archiver) reportSchedule(sched *baseScheduler, err error) {
	a.updateStatus(func(out *cluster.Archive, t *problems) {
		out.Order, out.Maker, t.baseBackup = sched.job, sched.assignee, ""
		out.Answered, out.Failure, t.listError = sched.answered, sched.failure, ""
		if err != nil {
			t.listError = err.Error()
		}
		switch {
		case err != nil && time.Since(sched.listedAt) > catalogInterval+maxLag: // immediately, if no listing has succeeded yet
			t.baseBackup = err.Error()
		case sched.gap != 0:
			t.baseBackup = "WAL is missing in the archive, so nothing after " + sched.gap.String() +
				" can be restored before the next base backup is complete"
		case len(sched.bases) == 0 && (len(sched.failedAt) > 0 || time.Since(sched.began) > maxBaseAge):
			t.baseBackup = "the first base backup could not be taken, so nothing can be restored yet: see the logs"
		case len(sched.bases) > 0 && time.Since(sched.bases[len(sched.bases)-1].Began) > maxBaseAge:
			t.baseBackup = "the newest base backup is from " +
				sched.bases[len(sched.bases)-1].Began.Format(time.RFC3339) + ", and no newer one could be taken: see the logs"
		}
	})
}

// baseInterval runs from start to start, so that base backups keep their time of day.
const baseInterval = 24 * time.Hour

// baseBackupDue returns why a base backup is due, or "". gap is the start of the first missing segment that the newest
// backup needs, which may be the segment it begins in.
func baseBackupDue(now time.Time, daily DailyTime, bases []BaseBackup, gap cluster.LSN, keySince time.Time) string {
	if len(bases) == 0 {
		return "there is none yet"
	}
	last := bases[len(bases)-1]
	switch {
	case gap != 0:
		return "WAL is missing after the last one"
	case !now.Before(daily.after(last.Began)):
		return "the daily one is due"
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
		if at, ok := failedAt[c.ID]; !c.Streams || !c.Archives || ok && now.Sub(at) < time.Hour {
			continue
		}
		if best == nil || c.Learner && !best.Learner || c.Learner == best.Learner && c.Backlog < best.Backlog {
			best = c
		}
	}
	if best == nil {
		return 0
	}
	return best.ID
}
