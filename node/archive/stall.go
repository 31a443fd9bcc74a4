// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"cmp"
	"reflect"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
)

// The backups run in a child process. If that hangs or keeps crashing, its last status would go on saying that all is
// well. So PID 1 watches two things from outside: whether the archived WAL advances, and whether the child renews its
// audit, the listing of the bucket on which its claims "restorable" and "encrypted" rest. If not, PID 1 adds a problem
// to the status and withdraws those claims.

// stallDetector measures how long a primary has had WAL to archive without any reaching the bucket (PROTOCOL 19.11).
type stallDetector struct {
	sent     cluster.LSN   // the highest so far: a new child starts at zero
	since    time.Time     // when the archive last advanced, or had all WAL
	duration time.Duration // from then to the last observation

	checked   int64     // the time of the last audit, as the child reports it
	checkedAt time.Time // when it arrived
	unaudited bool      // the child should have renewed or withdrawn it
}

const stallReportDelay = 2 * time.Minute

func (s *stallDetector) observe(state backup.ClusterState, status cluster.Archive, now time.Time) {
	if !state.Primary {
		*s = stallDetector{}
		return
	}
	if status.Checked != s.checked {
		s.checked, s.checkedAt = status.Checked, now
	}
	s.unaudited = s.checked != 0 && now.Sub(s.checkedAt) > cluster.ArchiveAuditMaxS*time.Second
	sent := status.Sent
	if s.since.IsZero() || sent > s.sent || sent >= state.End {
		s.since = now
	}
	s.sent, s.duration = max(s.sent, sent), now.Sub(s.since)
}

// amend adds a stall to the child's last status. A child that names no cause may hang, so its claims no longer count.
func (s *stallDetector) amend(status cluster.Archive) cluster.Archive {
	text := ""
	if s.duration >= stallReportDelay {
		status.AgeS = max(status.AgeS, int64(s.duration.Seconds()))
		// Blocked is the error that prevents backups, and with a serious problem too, the child has
		// explained the stall itself.
		if status.Blocked == "" || !status.AllProblems().Serious() {
			text = "nothing has reached the bucket for " + s.duration.Round(time.Second).String()
		}
	}
	if s.unaudited {
		text = cmp.Or(text, "their audit is overdue")
	}
	if text == "" {
		return status
	}
	p := cluster.NewProblem("backup_stalled", cluster.SeverityError, "backups: "+text,
		"The bucket does not answer, or the backup process is not running: see the log")
	status.Blocked = cmp.Or(status.Blocked, p.String())
	return status.Unverified().WithProblems(append(status.AllProblems(), p))
}

// checkStall reports an archive that makes no progress. A child that hangs or keeps crashing cannot report that itself.
func (k *Supervisor) checkStall(state backup.ClusterState, now time.Time) {
	k.statusMu.Lock()
	defer k.statusMu.Unlock()
	before := k.stall.amend(k.status)
	k.stall.observe(state, k.status, now)
	if after := k.stall.amend(k.status); !reflect.DeepEqual(after, before) {
		k.Tell(after)
	}
}
