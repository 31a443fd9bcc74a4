// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// problems are the conditions to report to an operator, by source.
type problems struct {
	walArchiving, baseBackup, restoreTest, config, store string
	walError, listError                                  string // reported without delay, for backup --wait
}

func (t problems) String() string {
	for _, s := range []string{t.walArchiving, t.baseBackup, t.restoreTest, t.config, t.store} {
		if s != "" {
			return "backups: " + s
		}
	}
	return ""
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
	now := nodeStatus(a.status)
	if a.state.Primary {
		a.status.AgeS, a.status.Trouble = int64(time.Since(a.caughtUpAt).Seconds()), a.problems.String()
		a.status.Blocked = cmp.Or(a.problems.walError, a.problems.listError)
		now = a.status
	}
	if now != a.published {
		a.published = now
		a.Tell(now)
	}
}

// nodeStatus returns the fields that every node reports about its own work.
func nodeStatus(s cluster.Archive) cluster.Archive {
	return cluster.Archive{Oldest: s.Oldest, KeepS: s.KeepS, Made: s.Made, Failed: s.Failed, Doing: s.Doing,
		Awaits: s.Awaits, Volume: s.Volume}
}

// withBucketStatus returns s with the fields of other that describe the bucket. They stay valid across a failover.
func withBucketStatus(s, other cluster.Archive) cluster.Archive {
	s.AgeS, s.Last, s.Since, s.Tried, s.TriedS = other.AgeS, other.Last, other.Since, other.Tried, other.TriedS
	s.TrialOverdue, s.TrialSkipped = other.TrialOverdue, other.TrialSkipped
	return s
}
