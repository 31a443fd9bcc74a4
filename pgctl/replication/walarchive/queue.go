// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"maps"
	"slices"
)

// After a failover, the primary must archive files that its predecessor may have archived already. PostgreSQL's
// archiver takes the oldest .ready file and retries it for ever, so one that the archive refuses would block all later
// WAL.
//
// This file decides, from pg_stat_archiver alone, what happens to such a file. To send it is to mark it .ready, and to
// park it is to remove that mark. One that keeps failing although other files succeed counts as refused: the archive
// works, and so probably has it (PROTOCOL 12.13.d).

// Stats are from pg_stat_archiver. Times are in microseconds; zero: never.
type Stats struct {
	Archived, Failed     string
	ArchivedAt, FailedAt int64
}

func (s Stats) failing() bool { return s.FailedAt > s.ArchivedAt }

const (
	// maxInFlight is how many uncertain files are tried at a time. Each failure costs the archiver two seconds, during
	// which new WAL waits.
	maxInFlight = 8
	// maxRefusals is how often a file must fail between successes of other files. The archiver makes three attempts
	// each time.
	maxRefusals = 2
)

// retryQueue feeds the archiver with uncertain files, which the archive may have already. A command that refuses to
// overwrite fails for them exactly as it does during an outage. So a failing file is parked, and retried once another
// file has been archived.
type retryQueue map[string]*attempt

type attempt struct {
	since    int64 // only later results belong to this attempt
	failedAt int64 // not zero: the file is parked
	retry    bool  // it began after a success
	refused  int   // how many such retries have failed, and were followed by another success
	lacking  bool  // the archive is known to lack it, so it is never parked
}

// actions are the queue's decisions, by file name.
type actions struct {
	send, park, archived, refused []string
	needsSuccess                  bool // parked files wait for a success, and the archiver has nothing left to try
}

// plan decides on the uncertain files, given in archiver order. None of them is done. stats were read before have.
func (q retryQueue) plan(uncertain []string, have fileStatuses, stats Stats) (s actions) {
	maps.DeleteFunc(q, func(name string, _ *attempt) bool { return !slices.Contains(uncertain, name) })
	// Times come from the archiver's statistics, so that they compare with its later results.
	now, waiting := max(stats.ArchivedAt, stats.FailedAt), false
	for _, name := range uncertain {
		a := q[name]
		switch {
		case have[name] == statusReady && a == nil: // Postgres marked it, so it matters only once it fails
			if stats.Failed == name {
				q[name], s.park = &attempt{failedAt: stats.FailedAt}, append(s.park, name)
			}
		case have[name] == statusReady && a.failedAt != 0: // it was parked, and a checkpoint has marked it again
			q[name] = &attempt{since: now, refused: a.refused}
		case have[name] == statusReady: // an attempt is under way
			if stats.Failed == name && stats.FailedAt > a.since && !a.lacking {
				a.failedAt, s.park = stats.FailedAt, append(s.park, name)
			}
		case a == nil: // it has not been tried yet
			if len(q) < maxInFlight {
				q[name], s.send = &attempt{since: now}, append(s.send, name)
			}
		case a.failedAt == 0: // marking it failed
			s.send = append(s.send, name)
		// The archiver was still trying when it was parked.
		case stats.Archived == name && stats.ArchivedAt > a.failedAt:
			s.archived = append(s.archived, name)
		case stats.ArchivedAt <= a.failedAt: // nothing has succeeded since, so the archive may be down
			waiting = true
		case a.retryAfterSuccess(now):
			s.send = append(s.send, name)
		default:
			s.refused = append(s.refused, name)
		}
	}
	s.needsSuccess = waiting && len(s.send) == 0 && !slices.Contains(slices.Collect(maps.Values(have)), statusReady)
	return s
}

// retryAfterSuccess records that another file was archived after this one failed, and reports whether this one gets
// another attempt.
func (a *attempt) retryAfterSuccess(now int64) bool {
	if a.retry {
		a.refused++
	}
	if a.refused >= maxRefusals {
		return false
	}
	a.since, a.failedAt, a.retry = now, 0, true
	return true
}

// postpone parks a file until the next success instead of submitting it, but only on its first attempt.
func (q retryQueue) postpone(name string) bool {
	a := q[name]
	if !a.retry {
		a.failedAt = max(a.since, 1)
	}
	return !a.retry
}

// pin keeps a file with the archiver until it is archived.
func (q retryQueue) pin(name string) { q[name] = &attempt{lacking: true} }
