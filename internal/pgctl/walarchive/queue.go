// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"maps"
	"slices"
)

// Stats are from pg_stat_archiver. Times are in microseconds; zero: never.
type Stats struct {
	Archived, Failed     string
	ArchivedAt, FailedAt int64
}

func (s Stats) failing() bool { return s.FailedAt > s.ArchivedAt }

const (
	// window is how many doubtful files are tried at a time. Each failure costs the archiver two seconds, in which new WAL waits.
	window = 8
	// refusals is how often a file must fail between two successes of others. The archiver tries it three times each.
	refusals = 2
)

// queue feeds the archiver with doubtful files: those that the archive may have already. A command that refuses to overwrite fails for them
// exactly as it does while the archive is down. So a file that fails steps aside, and is tried again once another one has been archived.
type queue map[string]*attempt

type attempt struct {
	since    int64 // only later results are about this attempt
	failedAt int64 // not zero: it has stepped aside
	retry    bool  // it began after a success
	refused  int
	lacking  bool // the archive is known to lack it, so it does not step aside
}

// steps are what to do with files.
type steps struct {
	send, park, archived, refused []string
	needsSuccess                  bool // nothing is left for the archiver to try, and files wait for it to succeed
}

// next decides on the doubtful files, given in the order in which to send them. None of them is done. stats were read before have.
func (q queue) next(doubtful []string, have files, stats Stats) (s steps) {
	maps.DeleteFunc(q, func(name string, _ *attempt) bool { return !slices.Contains(doubtful, name) })
	now, waiting := max(stats.ArchivedAt, stats.FailedAt), false
	for _, name := range doubtful {
		a := q[name]
		switch {
		case have[name] == ready && a == nil:
			if stats.Failed == name {
				q[name], s.park = &attempt{failedAt: stats.FailedAt}, append(s.park, name)
			}
		case have[name] == ready && a.failedAt != 0: // by a checkpoint
			q[name] = &attempt{since: now, refused: a.refused}
		case have[name] == ready:
			if stats.Failed == name && stats.FailedAt > a.since && !a.lacking {
				a.failedAt, s.park = stats.FailedAt, append(s.park, name)
			}
		case a == nil:
			if len(q) < window {
				q[name], s.send = &attempt{since: now}, append(s.send, name)
			}
		case a.failedAt == 0: // it was not marked
			s.send = append(s.send, name)
		case stats.Archived == name && stats.ArchivedAt > a.failedAt: // the archiver was still trying when it stepped aside
			s.archived = append(s.archived, name)
		case stats.ArchivedAt <= a.failedAt:
			waiting = true
		case a.again(now):
			s.send = append(s.send, name)
		default:
			s.refused = append(s.refused, name)
		}
	}
	s.needsSuccess = waiting && len(s.send) == 0 && !slices.Contains(slices.Collect(maps.Values(have)), ready)
	return s
}

// again notes that another file was archived after this one had failed, and reports whether it gets another attempt.
func (a *attempt) again(now int64) bool {
	if a.retry {
		a.refused++
	}
	if a.refused >= refusals {
		return false
	}
	a.since, a.failedAt, a.retry = now, 0, true
	return true
}

// postpone has a file that was to be sent wait for the next success. It does so only on the first attempt.
func (q queue) postpone(name string) bool {
	a := q[name]
	if !a.retry {
		a.failedAt = max(a.since, 1)
	}
	return !a.retry
}

// insist keeps a file with the archiver until it is archived.
func (q queue) insist(name string) { q[name] = &attempt{lacking: true} }
