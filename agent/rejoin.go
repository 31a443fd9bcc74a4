// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	copyTimeout       = 7 * 24 * time.Hour // for all data to be restored, cloned or rewound, or all WAL to be replayed
	maxRewindAttempts = 20                 // while the source cannot be reached; then another node is cloned
)

// incompatibility is why a standby's data cannot follow the primary. A rewind or clone resets it.
type incompatibility struct {
	diverged bool // the primary refused our position
	walGone  bool // the primary does not keep the WAL that this node needs next
	reinit   bool // an operator wants a new clone
	repairs  bool // a clone is to replace damaged data (PROTOCOL 24.5)
	// refusedRecord: Postgres exits at a record that no standby can replay (PROTOCOL 8.6).
	refusedRecord   bool
	noRewind        bool          // a rewind has failed
	rewindBlocked   bool          // by the permissions of a file, so it is tried again if a clone fails too
	cloneFailed     bool          // the last clone has failed, so the next one takes another source
	notCloned       bool          // a clone has failed
	cloneLacksSpace bool          // it failed for lack of disk space (PROTOCOL 8.5.a)
	lossAccepted    bool          // the operator accepts that the old data may hold commits that no other node has
	mayDeleteUntil  time.Duration // a clone that begins before this time may delete the old data first
	failedWALReads  int           // consecutive failures to read the end of WAL
}

// copyState is what has become of the last rewind or clone.
type copyState uint8

const (
	copyStreams   copyState = iota // it streams, or there was none: the directory that it has replaced may still be there
	copyNew                        // it has not run yet
	copyRan                        // it has run, and has not streamed yet
	copyConfirmed                  // the directory that it has replaced was deleted
)

// rejoin rewinds or clones the data directory, so that it can follow the primary (PROTOCOL 8).
func (m *Machine) rejoin(a cluster.NodeAct) {
	n := &m.node
	p := m.rewindSource()
	if a == cluster.ActClone {
		p = m.cloneSource()
	}
	if p == nil {
		return
	}
	if m.pg.Running {
		m.runTask(Task{Kind: TaskStop, Limit: 30 * time.Second})
		return
	}
	if m.tasks.inBackground(TaskMarkWAL) { // it could store a mark of the old data after that was forgotten
		return
	}
	ep := m.st.Epoch()
	t := Task{
		Kind: TaskClone, Limit: copyTimeout, Host: p.host, Port: p.status.Port, System: m.st.System,
		Timeline: ep.Timeline, Lineage: m.st.Lineage(), Floor: m.newFloor(), Keep: a == cluster.ActClone && m.keepsRollbackData(),
		KeepMark: n.end.quality == endDiscontinued,
		GivenUp:  m.now < n.mayDeleteUntil && !m.keepsRollbackData() && m.present(m.rewindSource()) && (n.lossAccepted || !m.mayBeAheadOfPrimary()),
	}
	if a == cluster.ActRewind {
		t.Kind = TaskRewind
	}
	if n.end.known() && !m.outdated() {
		_, t.Fork = m.st.FitsState(n.end.pos, 0)
		if t.Fork != 0 { // the WAL after it is saved for the operator
			t.WentOn, t.Lossy = m.st.FirstEpochWithout(n.end.pos)
		}
	}
	n.floor = t.Floor // also if the task fails: what it leaves may not show where the WAL has ended
	n.end.invalidate()
	if a == cluster.ActClone {
		t.Repair, t.Scrubbed = n.repairs && !n.reinit, p.status.Repair.Clean || p.status.Damaged()
		m.scrub.cloneBegins()
		m.logInfo("copying the data of " + string(m.st.NameOf(p.inc)))
	}
	m.runTask(t)
}

// retriesRewind reports whether a failed rewind is followed by another one, rather than by a clone. A file that blocks
// the rewind may not block a clone, whose source can be another node, so one is tried now and then (PROTOCOL 8.13).
func retriesRewind(err error, failures int, cloneFailed bool) bool {
	if errors.Is(err, ErrFileAccess) {
		return cloneFailed && failures%maxRewindAttempts != 0
	}
	return errors.Is(err, ErrSourceUnreachable) && failures <= maxRewindAttempts
}

// rewindSource is the primary, if this node can be rewound to it. For that it must have made a checkpoint on its
// timeline (8.3.c).
func (m *Machine) rewindSource() *peer {
	if m.st.Phase != cluster.PhasePromoted || m.isPrimary() {
		return nil
	}
	p := m.peers.get(m.st.Primary())
	if p == nil || !p.linked() || p.status == nil || !p.status.Checkpoint || p.status.Epoch != m.epoch() ||
		(p.status.Role != cluster.RoleServing && p.status.Role != cluster.RolePromoting) {
		return nil
	}
	return p
}

// cloneSource is the node to clone. A standby that follows the primary closely is better than the primary itself, which
// has to serve clients. If the last clone has failed, it is the primary (PROTOCOL 8.5, 1.11).
func (m *Machine) cloneSource() *peer {
	primary := m.peers.get(m.st.Primary())
	if m.st.Phase != cluster.PhasePromoted || m.isPrimary() || primary == nil || primary.status == nil {
		return nil
	}
	if m.st.InSets(m.opt.Self) && !m.node.knowsEnd() {
		return m.primaryToClone() // only the primary is sure to have all that this node has acknowledged (PROTOCOL 8.4)
	}
	if m.node.repairs {
		return m.primaryToClone() // it has just been scrubbed
	}
	if m.now < m.node.mayDeleteUntil {
		return m.primaryToClone() // a copy of a standby begins at an older checkpoint, and would replay what has filled the disk (PROTOCOL 8.5.a)
	}
	for _, p := range m.peers {
		s := p.status
		if (m.node.cloneFailed && !primary.status.Damaged()) || p == primary || m.st.Member(p.inc) == nil || !m.present(p) || p.leaving || s.Damaged() ||
			s.Role != cluster.RoleFollowing || s.Epoch != m.epoch() || !s.Streaming ||
			!s.Known || s.Position.LSN+cluster.SegmentBytes < primary.status.Position.LSN || s.Backlog > cluster.SegmentBytes {
			continue
		}
		return p
	}
	return m.primaryToClone()
}

// newFloor is the floor for the copy that replaces the present data: this incarnation may have acknowledged all WAL
// that it has on the current lineage (PROTOCOL 8.4).
func (m *Machine) newFloor() cluster.Position {
	n := &m.node
	switch {
	case m.node.knowsEnd() && !m.outdated(): // such a floor would bar that data after a rollback
		return m.raisedFloor(n.end.pos)
	case m.walUnreadable() || m.st.InSets(m.opt.Self): // it had no more than the primary
		return m.raisedFloor(n.primaryEnd)
	}
	return n.floor
}

// raisedFloor is the floor of a node that had all WAL up to end.
func (m *Machine) raisedFloor(end cluster.Position) cluster.Position {
	if fit, fork := m.st.FitsState(end, 0); fit == cluster.FitDiverged {
		end.LSN = min(end.LSN, fork)
		end.Timeline = m.st.TimelineAt(end.LSN, end.Timeline)
	}
	if floor := m.node.floor; end.Compare(floor) < 0 {
		return floor
	}
	return end
}

// endBeforeForeignTimeline is where the WAL of this node leaves the cluster's timelines for a foreign one. It may have
// acknowledged what comes before. Without a history, all of its WAL counts.
func (m *Machine) endBeforeForeignTimeline(r Result) cluster.Position {
	for _, h := range slices.Backward(r.History) {
		if m.st.Assigned(h.Timeline) {
			return cluster.Position{Timeline: h.Timeline, LSN: h.Switch}
		}
	}
	return r.Position
}

// commitsMayBeLost reports whether acknowledged commits may have been discarded since Postgres last ran on this data.
func (m *Machine) commitsMayBeLost() bool {
	return slices.ContainsFunc(m.st.Epochs, func(e cluster.EpochRecord) bool { return e.Lossy && e.Timeline > m.node.diskTL })
}

// mayBeAheadOfPrimary reports whether this data may have acknowledged commits that the primary lacks. One reason is a
// primary that has lost the end of its WAL in a crash: it learns of that only from a standby that runs
// (PROTOCOL 8.5.a).
func (m *Machine) mayBeAheadOfPrimary() bool {
	p := m.rewindSource()
	incomparable := m.node.end.quality == endForeign || m.node.end.quality == endDiscontinued
	return p == nil || m.commitsMayBeLost() || incomparable || m.newFloor().Compare(p.status.Position) > 0
}

// walLost reports whether the WAL is unreadable for good, so that only a clone helps. The primary has all that was
// acknowledged (PROTOCOL 8.9).
func (m *Machine) walLost() bool {
	return m.walUnreadable() && m.node.failedWALReads >= walReadAttempts && m.rewindSource() != nil && !m.commitsMayBeLost()
}

// handleMakeRoom has this node cloned, and allows the clone to delete the old data first. It is for a node whose clone
// does not fit, or whose Postgres exited on a full disk (PROTOCOL 8.5.a).
func (m *Machine) handleMakeRoom(from cluster.Incarnation, r cluster.Request) {
	name := string(m.opt.Name)
	switch {
	case m.isPrimary() || (!m.node.cloneLacksSpace && (m.node.exitReason == "" || !m.space.Tight())):
		m.refuse(from, r, name+" is not waiting for disk space: run this on a node for which pgquorum status proposes it")
	case m.opt.Rejoin.NoClone:
		m.refuse(from, r, "PGQUORUM_REJOIN does not allow a clone on "+name)
	case m.keepsRollbackData():
		m.refuse(from, r, fmt.Sprintf("the old data of %s are the rollback copy of the last %s: pgquorum %[2]s --finish gives that up, with --may-lose-commits if no standby streams", name, m.st.WayBack.Op()))
	case !m.present(m.rewindSource()):
		m.refuse(from, r, "there is no primary to clone")
	case m.primaryToClone() == nil:
		m.refuse(from, r, msgPrimaryDamaged)
	case !r.MayLose && m.mayBeAheadOfPrimary():
		m.refuse(from, r, "the old data of "+name+" may have commits that no other node has: copy its volume if you want them (docs/guides/disaster-recovery.md#inspect-an-old-volume), and add --may-lose-commits")
	default:
		m.node.mayDeleteUntil, m.node.lossAccepted, m.node.retryAt = m.now+time.Minute, r.MayLose, 0
		if m.tasks.inForeground(TaskStartStandby) { // its replay may take longer than that to fail again
			m.killPostgres()
		}
		m.answer(from, r.ID, done(name+" clones the primary again, and deletes its old data first if it needs the disk space; pgquorum status shows the progress"))
	}
}

// onDataReplaced forgets all that was known of the old data, after a rewind or clone has succeeded.
func (m *Machine) onDataReplaced(t *runningTask, r Result) {
	n := &m.node
	m.resetRunState()
	n.disk = cluster.DiskPresent
	n.system = t.System
	n.diskTL = r.DiskTL
	n.alternate = r.Beside
	n.end = walEndOf(r)
	n.copy = copyNew

	n.incompatibility = incompatibility{}
	n.continuity = continuity{}
	n.exitReason = ""
	n.sentFlush = cluster.Position{}
	m.tablespaces = TablespacesSeen{}
	if t.Kind == TaskClone {
		n.clones++
		m.scrub.cloned(t.Repair)
	}
}

// onRewindFailed decides whether the next attempt is another rewind, or a clone.
func (m *Machine) onRewindFailed(t *runningTask, err error) {
	n := &m.node
	n.rewindBlocked = errors.Is(err, ErrFileAccess)
	if t.Epoch == m.epoch() && !retriesRewind(err, n.failures, n.notCloned) {
		n.noRewind = !m.opt.Rejoin.NoClone // without a clone, all that is left is to try again
	}
	n.requireInspection()
}

// onCloneAdvanced takes the last failure out of the status: the clone that runs now makes progress.
func (m *Machine) onCloneAdvanced() {
	m.node.taskFailure = ""
	m.node.cloneLacksSpace = false
	m.node.trouble = m.failures()
}

// onCloneFailed records why a clone has failed, and prepares the next attempt.
func (m *Machine) onCloneFailed(t *runningTask, err error) {
	n := &m.node
	// If the clone only stood in for a rewind that a file has blocked, the node returns to rewinds (PROTOCOL 8.13). It
	// does not while the clone waits for the operator to make room.
	if n.rewindBlocked && !errors.Is(err, ErrOldDataKept) {
		n.noRewind = false
	}
	n.cloneFailed = !n.cloneFailed // so the attempts alternate between a standby and the primary as their source
	n.notCloned = true
	n.cloneLacksSpace = isLackOfSpace(err)
	if t.Repair {
		m.onRepairFailed(err)
	}
	n.requireInspection()
}

// isLackOfSpace reports whether a task has failed because a clone does not fit on the disk.
func isLackOfSpace(err error) bool {
	return errors.Is(err, ErrOldDataKept) || errors.Is(err, ErrNoSpace)
}
