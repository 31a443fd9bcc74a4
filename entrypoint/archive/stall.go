// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
)

// stallDetector measures how long a primary has had WAL to archive without any reaching the bucket (PROTOCOL 19.11).
type stallDetector struct {
	sent     cluster.LSN // the highest so far: a new child starts at zero
	since    time.Time
	duration time.Duration
}

const stallReportDelay = 2 * time.Minute

func (s *stallDetector) observe(state backup.ClusterState, sent cluster.LSN, now time.Time) {
	if !state.Primary {
		*s = stallDetector{}
		return
	}
	if s.since.IsZero() || sent > s.sent || sent >= state.End {
		s.since = now
	}
	s.sent, s.duration = max(s.sent, sent), now.Sub(s.since)
}

// amend adds a stall to the child's last status.
func (s *stallDetector) amend(status cluster.Archive) cluster.Archive {
	if s.duration >= stallReportDelay {
		status.AgeS = max(status.AgeS, int64(s.duration.Seconds()))
		status.Trouble = cmp.Or(status.Trouble, "backups: "+
			"nothing has reached the bucket for "+s.duration.Round(time.Second).String()+
			". It does not answer, or the backup process is not running: see the log")
		status.Blocked = cmp.Or(status.Blocked, status.Trouble)
	}
	return status
}

// checkStall reports an archive that makes no progress. A child that hangs or keeps crashing cannot report that itself.
func (k *Supervisor) checkStall(state backup.ClusterState, now time.Time) {
	k.statusMu.Lock()
	defer k.statusMu.Unlock()
	before := k.stall.amend(k.status)
	k.stall.observe(state, k.status.Sent, now)
	if after := k.stall.amend(k.status); after != before {
		k.Tell(after)
	}
}
