// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	freeFullStarts    = 2 // starts on a full disk without a delay: a restartpoint may free what replay needs
	maxFullStartDelay = 16 * time.Second
	minFullCloneDelay = 30 * time.Second // time without progress before a full standby is cloned; it doubles with each attempt
	maxFullCloneDelay = 10 * time.Minute // each attempt costs the primary a checkpoint
)

// fullStandby is what a standby has tried since its disk became full (PROTOCOL 8.5.b).
type fullStandby struct {
	epoch     cluster.Epoch // of the starts
	starts    int
	startedAt time.Duration

	replayed   cluster.LSN   // the furthest that replay has come
	stuckSince time.Duration // zero: it advances, or the cluster cannot do without its data
	clones     int
	cloneUntil time.Duration // the mayDeleteUntil that this node has set for itself; zero: none
}

// mayStartStandby slows down the restarts of a Postgres that exits on a full disk, and ends the delay as soon as there is
// space. It never delays an election or the first starts in a new epoch.
func (m *Machine) mayStartStandby() bool {
	f := &m.space.full
	if f.epoch != m.epoch() || m.node.exitReason == "" || (!m.space.Exhausted() && !m.space.TablespaceExhausted()) {
		f.epoch, f.starts = m.epoch(), 0
	}
	n := f.starts - freeFullStarts
	if n >= 0 && !m.electing() && !m.isPrimary() && m.now < f.startedAt+min(time.Second<<min(n, 10), maxFullStartDelay) {
		return false
	}
	f.starts, f.startedAt = f.starts+1, m.now
	return true
}

// cloneFullStandby does what `pgquorum make-room` does, once the cluster is known not to need this node's data. The
// DROP that would free space is in WAL that a full standby never reaches.
func (m *Machine) cloneFullStandby() {
	f, n := &m.space.full, &m.node
	lacksSpace := m.space.Exhausted() || (n.cloneLacksSpace && n.walGone)
	spare := lacksSpace && m.dataIsDispensable()
	if f.cloneUntil != 0 && (!spare || m.tasks.inForeground(TaskClone)) { // the permission is for one attempt
		if n.mayDeleteUntil == f.cloneUntil { // otherwise it is an operator's
			n.mayDeleteUntil = 0
		}
		f.cloneUntil = 0
	}
	if m.pg.Replay > f.replayed || m.caughtUp() {
		f.replayed, f.stuckSince = m.pg.Replay, 0
	}
	if !lacksSpace && m.pg.Streaming {
		f.clones = 0
	}
	stuck := m.heldFor(&f.stuckSince, spare && (m.tasks.foreground == nil || !m.tasks.foreground.GivenUp))
	stopped := n.exitReason != "" || n.walGone || m.pg.WantsWAL
	if stuck < min(minFullCloneDelay<<min(f.clones, 10), maxFullCloneDelay) || !stopped || !n.knowsEnd() || m.now < n.mayDeleteUntil {
		return
	}
	if fit, _ := m.st.FitsState(n.end.pos, 0); fit != cluster.FitPrefix || n.diverged || m.mayBeAheadOfPrimary() {
		return
	}
	f.clones, f.stuckSince, f.cloneUntil = f.clones+1, 0, m.now+time.Minute
	n.mayDeleteUntil, n.lossAccepted, n.retryAt = f.cloneUntil, false, 0
	m.log(true, "this standby cannot go on for lack of disk space", "",
		"other nodes have all its data, so it clones the primary, and deletes its old data first if the clone then fits")
}

// caughtUp reports whether this standby streams and has all WAL that the primary has reported.
func (m *Machine) caughtUp() bool {
	return m.pg.Streaming && m.pg.Position.Compare(m.node.primaryEnd) >= 0
}

// dataIsDispensable reports whether a serving primary and enough standbys for its commits, at least one, have all WAL of
// this node and space to go on, and whether this node may be cloned.
func (m *Machine) dataIsDispensable() bool {
	if m.opt.Rejoin.NoClone || m.keepsRollbackData() || m.st.Pending != nil || m.stop.begun {
		return false
	}
	primary := m.rewindSource()
	if !m.present(primary) || !primary.status.Serving || primary.status.Damaged() {
		return false
	}
	copies := 0
	for _, p := range m.peers {
		if p == primary || !m.present(p) || p.leaving || !slices.Contains(m.st.D.Set, p.inc) {
			continue
		}
		if s := p.status; s.Streaming && s.Epoch == m.epoch() && s.Known && s.Position.Compare(m.node.end.pos) >= 0 && s.Room < cluster.PressureReadOnly && s.Disk.Short == "" {
			copies++
		}
	}
	return copies >= max(m.st.D.K, 1)
}
