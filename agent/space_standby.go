// SPDX-License-Identifier: Apache-2.0

package agent

// A standby whose disk is full cannot free itself. Postgres exits at the record that does not fit, and the DROP TABLE
// with which the operator has made room comes later in the WAL. So the node first restarts Postgres, less and less
// often. If replay stays stuck, and other nodes have all its data, it replaces that with a clone of the primary, which
// may be smaller by now (PROTOCOL 8.5.b).

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	freeFullStarts    = 2                // starts without a delay: a restartpoint may free what replay needs
	maxFullStartDelay = 16 * time.Second // the delay of later ones doubles from a second to this
	minFullCloneDelay = 30 * time.Second // time without progress before a clone; it doubles with each attempt
	maxFullCloneDelay = 10 * time.Minute // each attempt costs the primary a checkpoint
)

// fullStandby is what a standby has tried since its disk became full.
type fullStandby struct {
	epoch     cluster.Epoch // in which starts were counted
	starts    int           // the first one, and those that have followed exits on a full disk since
	startedAt time.Duration // the last one

	replayed   cluster.LSN   // the furthest that replay has come
	stuckSince time.Duration // zero: replay advances, or the cluster cannot do without this data
	clones     int           // attempts since it last streamed with enough space
	cloneUntil time.Duration // the mayDeleteUntil that this node has set for itself; zero: none
}

// startStandbyUnlessDelayed starts Postgres as a standby, but slows down the restarts of one that exits on a full disk.
// The delay ends as soon as there is space. It never holds up an election or the first starts in a new epoch.
func (m *Machine) startStandbyUnlessDelayed() {
	f := &m.space.full
	diskIsFull := m.space.Exhausted() || m.space.TablespaceExhausted()
	exitedOnFullDisk := m.node.exitReason != "" && diskIsFull
	if f.epoch != m.epoch() || !exitedOnFullDisk {
		f.epoch, f.starts = m.epoch(), 0
	}
	urgent := m.electing() || m.isPrimary()
	if !urgent && f.delaysStart(m.now) {
		return
	}
	f.starts++
	f.startedAt = m.now
	m.startStandby()
}

func (f *fullStandby) delaysStart(now time.Duration) bool {
	doublings := f.starts - freeFullStarts
	return doublings >= 0 && now < f.startedAt+min(time.Second<<min(doublings, 10), maxFullStartDelay)
}

// cloneFullStandby does what `pgquorum make-room` does, once replay has been stuck for long enough, and the cluster is
// known not to need this node's data. It only gives the permission; the node table then starts the clone.
func (m *Machine) cloneFullStandby() {
	f, n := &m.space.full, &m.node
	// The disk is full, or the primary has removed WAL that this node needs (walGone) and a clone has not fitted.
	lacksSpace := m.space.Exhausted() || (n.cloneLacksSpace && n.walGone)
	replaceable := lacksSpace && m.dataIsDispensable()
	if !replaceable || m.tasks.inForeground(TaskClone) { // the permission is for one attempt
		m.withdrawOwnPermission()
	}
	if m.pg.Replay > f.replayed || m.caughtUp() {
		f.replayed = m.pg.Replay
		f.stuckSince = 0
	}
	if !lacksSpace && m.pg.Streaming {
		f.clones = 0
	}
	// GivenUp marks a clone that may delete the old data first.
	beingReplaced := m.tasks.foreground != nil && m.tasks.foreground.GivenUp
	stuckFor := m.timeCondition(&f.stuckSince, replaceable && !beingReplaced)
	delay := min(minFullCloneDelay<<min(f.clones, 10), maxFullCloneDelay)
	replayHasStopped := n.exitReason != "" || n.walGone || m.pg.WantsWAL
	alreadyPermitted := m.now < n.mayDeleteUntil
	if stuckFor < delay || !replayHasStopped || alreadyPermitted {
		return
	}
	if !m.primaryHasAllWAL() {
		return
	}
	f.clones++
	f.stuckSince = 0
	f.cloneUntil = m.now + time.Minute
	// A clone that begins before this time may delete the old data, but not if that may have commits of its own.
	n.mayDeleteUntil = f.cloneUntil
	n.lossAccepted = false
	n.retryAt = 0
	m.log(true, "this standby cannot go on for lack of disk space", "",
		"other nodes have all its data, so it clones the primary, and deletes its old data first if the clone then fits")
}

// withdrawOwnPermission ends the permission to delete the old data, if cloneFullStandby has given it. One that an
// operator has given since then stays.
func (m *Machine) withdrawOwnPermission() {
	f := &m.space.full
	if f.cloneUntil != 0 && m.node.mayDeleteUntil == f.cloneUntil {
		m.node.mayDeleteUntil = 0
	}
	f.cloneUntil = 0
}

// primaryHasAllWAL reports whether this node's WAL is known to be a prefix of the primary's.
func (m *Machine) primaryHasAllWAL() bool {
	n := &m.node
	if !n.knowsEnd() || n.diverged {
		return false
	}
	fit, _ := m.st.FitsState(n.end.pos, 0)
	return fit == cluster.FitPrefix && !m.mayBeAheadOfPrimary()
}

// caughtUp reports whether this standby streams and has all WAL that the primary has reported.
func (m *Machine) caughtUp() bool {
	return m.pg.Streaming && m.pg.Position.Compare(m.node.primaryEnd) >= 0
}

// dataIsDispensable reports whether this node may be cloned, and the cluster could go on without its data meanwhile.
// That takes a sound primary that serves, and enough other standbys for its commits, at least one.
func (m *Machine) dataIsDispensable() bool {
	mustKeepData := m.opt.Rejoin.NoClone || m.keepsRollbackData()
	changeUnderWay := m.st.Pending != nil || m.stop.begun
	if mustKeepData || changeUnderWay {
		return false
	}
	primary := m.rewindSource()
	if !m.present(primary) || !primary.status.Serving || primary.status.Damaged() {
		return false
	}
	copies := 0
	for _, p := range m.peers {
		if p != primary && m.standsInForSelf(p) {
			copies++
		}
	}
	return copies >= max(m.st.D.K, 1)
}

// standsInForSelf reports whether p is a synchronous standby with all WAL of this node, and with space to go on.
func (m *Machine) standsInForSelf(p *peer) bool {
	if !m.present(p) || p.leaving || !slices.Contains(m.st.D.Set, p.inc) {
		return false
	}
	s := p.status
	streams := s.Streaming && s.Epoch == m.epoch()
	hasOurWAL := s.Known && s.Position.Compare(m.node.end.pos) >= 0
	hasSpace := s.Room < cluster.PressureReadOnly && s.Disk.Short == ""
	return streams && hasOurWAL && hasSpace
}
