// SPDX-License-Identifier: Apache-2.0

package agent

// A standby can follow the primary only if its WAL is a prefix of the primary's. One that has diverged is rewound with
// pg_rewind. If that fails, or the node has no usable data, it is cloned with a base backup. The node table of package
// cluster chooses between the two. This file chooses the source and starts the task (PROTOCOL 8).
//
// Both replace WAL that this node may have acknowledged, and that is a danger:
//
//  1. A commit is on the primary and on this standby only.
//  2. This standby is cloned from another one, which does not have the commit yet.
//  3. The primary dies. If this node reported its new, earlier position, the election would lose the commit.
//
// So the node first stores a floor: the end of its old WAL, as far as that belongs to the cluster's history. Its
// position counts in no election until the new data has reached the floor (PROTOCOL 8.4).

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	copyTimeout       = 7 * 24 * time.Hour // for all data to be restored, cloned or rewound, or all WAL to be replayed
	maxRewindAttempts = 20                 // while the source cannot be reached; then a clone is tried
)

// incompatibility is why a standby's data cannot follow the primary, and what has been tried against that. A finished
// rewind or clone resets it, and so does a new epoch.
type incompatibility struct {
	diverged bool // the primary has refused this node's position; a rewind may help

	// Reasons for which only a clone helps.
	walGone        bool // the primary does not keep the WAL that this node needs next
	reinit         bool // an operator has run `pgquorum reinit`
	repairs        bool // the data is damaged, and it is this node's turn to replace it (PROTOCOL 24.5)
	refusedRecord  bool // Postgres exits at a WAL record that no standby can replay (PROTOCOL 8.6)
	failedWALReads int  // consecutive failures to read the end of WAL; see walLost

	// Attempts that have failed.
	noRewind        bool // a rewind has failed, so a clone is next
	rewindBlocked   bool // the permissions of a file were the cause, so it is tried again if the clone fails too
	notCloned       bool // a clone has failed
	cloneFailed     bool // flips with each failed clone, so that the source alternates between standby and primary
	cloneLacksSpace bool // the last clone did not fit on the disk

	// A clone is normally built beside the old data. On a full disk, `pgquorum make-room` or cloneFullStandby allows it
	// to delete that first (PROTOCOL 8.5.a).
	mayDeleteUntil time.Duration // the permission holds for a clone that begins before this time
	lossAccepted   bool          // it holds even if the old data may have commits that no other node has
}

// copyState is what has become of the last rewind or clone. It goes from copyNew through copyRan and copyStreams to
// copyConfirmed.
type copyState uint8

const (
	copyStreams   copyState = iota // it has streamed, or there was none; the replaced directory may still be there
	copyNew                        // Postgres has not run on it yet, and may need the primary's WAL to start
	copyRan                        // Postgres has run on it, and has not streamed yet
	copyConfirmed                  // the replaced directory has been deleted
)

// rejoin takes the next step of a rewind or clone: it stops Postgres, or starts the task once Postgres is down.
func (m *Machine) rejoin(a cluster.NodeAct) {
	source := m.rewindSource()
	if a == cluster.ActClone {
		source = m.cloneSource()
	}
	if source == nil {
		return
	}
	if m.pg.Running {
		m.runTask(Task{Kind: TaskStop, Limit: 30 * time.Second})
		return
	}
	// A rewind or clone clears the mark, the record of how far the old WAL has reached. If a TaskMarkWAL stored one
	// after that, the new data would seem to have lost the end of its WAL (PROTOCOL 9.18).
	if m.tasks.inBackground(TaskMarkWAL) {
		return
	}
	t := m.rejoinTask(a, source)
	m.node.floor = t.Floor // also if the task fails: what it leaves may not show where the WAL has ended
	m.node.end.invalidate()
	if a == cluster.ActClone {
		m.scrub.cloneBegins()
		m.logInfo("copying the data of " + string(m.st.NameOf(source.inc)))
	}
	m.runTask(t)
}

// rejoinTask describes the rewind or clone. It needs the end of the old WAL, so it precedes the invalidation of that.
func (m *Machine) rejoinTask(a cluster.NodeAct, source *peer) Task {
	n := &m.node
	t := Task{
		Kind:     TaskRewind,
		Limit:    copyTimeout,
		Host:     source.host,
		Port:     source.status.Port,
		System:   m.st.System,
		Timeline: m.st.Epoch().Timeline,
		Lineage:  m.st.Lineage(),
		Floor:    m.newFloor(),
		KeepMark: n.end.quality == endDiscontinued,
		GivenUp:  m.mayDeleteOldData(),
	}
	// Data that an upgrade or a restore has superseded (outdated) has no point at which it left the present history.
	if n.end.known() && !m.outdated() {
		_, t.Fork = m.st.FitsState(n.end.pos, 0)
		if t.Fork != 0 { // the WAL after the fork is saved for the operator, with a summary that names these
			t.WentOn, t.Lossy = m.st.FirstEpochWithout(n.end.pos)
		}
	}
	if a == cluster.ActClone {
		t.Kind = TaskClone
		t.Keep = m.keepsRollbackData()
		t.Repair = n.repairs && !n.reinit
		t.Scrubbed = source.status.Repair.Clean || source.status.Damaged()
	}
	return t
}

// mayDeleteOldData reports whether a clone that begins now may delete the old data first, if both do not fit. The
// permission was given up to a minute ago, so the conditions that protect commits are checked again (PROTOCOL 8.5.a).
func (m *Machine) mayDeleteOldData() bool {
	permitted := m.now < m.node.mayDeleteUntil
	if !permitted || m.keepsRollbackData() || !m.present(m.rewindSource()) {
		return false
	}
	return m.node.lossAccepted || !m.mayBeAheadOfPrimary()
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

// retriesRewind reports whether a failed rewind is followed by another one, rather than by a clone. A file that blocks
// the rewind may not block a clone, whose source can be another node, so one is tried now and then (PROTOCOL 8.13).
func retriesRewind(err error, failures int, cloneFailed bool) bool {
	if errors.Is(err, ErrFileAccess) {
		return cloneFailed && failures%maxRewindAttempts != 0
	}
	return errors.Is(err, ErrSourceUnreachable) && failures <= maxRewindAttempts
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

// rewindSource returns the primary if this node can be rewound to it, or else nil. A rewind waits for the first
// checkpoint after the promotion: until then, the source's control file names the old timeline (PROTOCOL 8.3.c).
func (m *Machine) rewindSource() *peer {
	if m.st.Phase != cluster.PhasePromoted || m.isPrimary() {
		return nil
	}
	p := m.peers.get(m.st.Primary())
	if p == nil || !p.linked() || p.status == nil {
		return nil
	}
	runsAsPrimary := p.status.Role == cluster.RoleServing || p.status.Role == cluster.RolePromoting
	hasCheckpoint := p.status.Checkpoint && p.status.Epoch == m.epoch()
	if !runsAsPrimary || !hasCheckpoint {
		return nil
	}
	return p
}

// cloneSource returns the node to clone, or nil. A standby that follows closely is better than the primary, which has
// to serve clients (PROTOCOL 8.5).
func (m *Machine) cloneSource() *peer {
	if m.st.Phase != cluster.PhasePromoted || m.isPrimary() {
		return nil
	}
	primary := m.peers.get(m.st.Primary())
	if primary == nil || primary.status == nil {
		return nil
	}
	if m.mustClonePrimary(primary) {
		return m.primaryToClone()
	}
	for _, p := range m.peers {
		if p != primary && m.isCloneableStandby(p, primary) {
			return p
		}
	}
	return m.primaryToClone()
}

// mustClonePrimary reports whether no standby will do as the source of the next clone.
func (m *Machine) mustClonePrimary(primary *peer) bool {
	n := &m.node
	switch {
	case m.st.InSets(m.opt.Self) && !n.knowsEnd():
		return true // only the primary is sure to have all that this node has acknowledged (PROTOCOL 8.4)
	case n.repairs:
		return true // the primary's pages have just been verified for this repair
	case m.now < n.mayDeleteUntil:
		return true // a standby's copy begins at an older checkpoint, and would replay what has filled the disk
	}
	return n.cloneFailed && !primary.status.Damaged() // a standby may have been the cause of the failure
}

// isCloneableStandby reports whether p is a sound standby that is close behind the primary, and is going to stay.
func (m *Machine) isCloneableStandby(p, primary *peer) bool {
	if m.st.Member(p.inc) == nil || !m.present(p) || p.leaving {
		return false
	}
	s := p.status
	follows := s.Role == cluster.RoleFollowing && s.Epoch == m.epoch() && s.Streaming
	hasReceived := s.Known && s.Position.LSN+cluster.SegmentBytes >= primary.status.Position.LSN
	hasReplayed := s.Backlog <= cluster.SegmentBytes
	isClose := hasReceived && hasReplayed
	return follows && isClose && !s.Damaged()
}

// newFloor is the floor for the data that replaces the present one. It covers all WAL that this node may have
// acknowledged.
func (m *Machine) newFloor() cluster.Position {
	n := &m.node
	// Data from before an upgrade or a restore is on other timelines. Its end is no floor, which would bar that data
	// after a rollback.
	if n.knowsEnd() && !m.outdated() {
		return m.raisedFloor(n.end.pos)
	}
	if m.walUnreadable() || m.st.InSets(m.opt.Self) {
		return m.raisedFloor(n.primaryEnd) // its own end is unknown, but it had no more than the primary
	}
	return n.floor
}

// raisedFloor is the floor of a node that had all WAL up to end. WAL after the point where end has left the cluster's
// history does not count, because no primary could send it again. The result is never below the present floor.
func (m *Machine) raisedFloor(end cluster.Position) cluster.Position {
	if fit, fork := m.st.FitsState(end, 0); fit == cluster.FitDiverged {
		end.LSN = min(end.LSN, fork)
		end.Timeline = m.st.TimelineAt(end.LSN, end.Timeline)
	}
	if end.Compare(m.node.floor) < 0 {
		return m.node.floor
	}
	return end
}

// endBeforeForeignTimeline is where the WAL of this node leaves the cluster's timelines for one that no election has
// assigned, as after a manual promotion. It may have acknowledged what comes before. Without a history, all of its WAL
// counts.
func (m *Machine) endBeforeForeignTimeline(r Result) cluster.Position {
	for _, h := range slices.Backward(r.History) {
		if m.st.Assigned(h.Timeline) {
			return cluster.Position{Timeline: h.Timeline, LSN: h.Switch}
		}
	}
	return r.Position
}

// commitsMayBeLost reports whether an election may have discarded acknowledged commits since the last checkpoint of
// this data. The data may then be the last copy of them (PROTOCOL 5.9.d).
func (m *Machine) commitsMayBeLost() bool {
	return slices.ContainsFunc(m.st.Epochs, func(e cluster.EpochRecord) bool {
		return e.Lossy && e.Timeline > m.node.diskTL
	})
}

// mayBeAheadOfPrimary reports whether this data may have acknowledged commits that the primary lacks. One reason is a
// primary that has lost the end of its WAL in a crash: it learns of that only from a standby that runs
// (PROTOCOL 8.5.a).
func (m *Machine) mayBeAheadOfPrimary() bool {
	primary := m.rewindSource()
	// The position says nothing if the data was promoted outside the cluster, or its WAL was reset or cut short.
	incomparable := m.node.end.quality == endForeign || m.node.end.quality == endDiscontinued
	if primary == nil || incomparable || m.commitsMayBeLost() {
		return true
	}
	return m.newFloor().Compare(primary.status.Position) > 0
}

// walLost reports whether the WAL is unreadable for good, and a clone may replace it because the primary has all that
// was acknowledged (PROTOCOL 8.9).
func (m *Machine) walLost() bool {
	staysUnreadable := m.walUnreadable() && m.node.failedWALReads >= walReadAttempts
	return staysUnreadable && m.rewindSource() != nil && !m.commitsMayBeLost()
}

// handleMakeRoom has this node cloned, and allows the clone to delete the old data first. It is for a node whose clone
// does not fit, or whose Postgres exited on a full disk (PROTOCOL 8.5.a).
func (m *Machine) handleMakeRoom(from cluster.Incarnation, r cluster.Request) {
	if why := m.whyNotMakeRoom(r); why != "" {
		m.refuse(from, r, why)
		return
	}
	m.node.mayDeleteUntil = m.now + time.Minute
	m.node.lossAccepted = r.MayLose
	m.node.retryAt = 0
	if m.tasks.inForeground(TaskStartStandby) { // its replay may outlast the permission before it fails again
		m.killPostgres()
	}
	m.answer(from, r.ID, done(string(m.opt.Name)+" clones the primary again, and deletes its old data first if it "+
		"needs the disk space; pgquorum status shows the progress"))
}

// whyNotMakeRoom returns why this node's old data must not be deleted for a clone, or "".
func (m *Machine) whyNotMakeRoom(r cluster.Request) string {
	name := string(m.opt.Name)
	exitedOnFullDisk := m.node.exitReason != "" && m.space.Tight()
	waitsForSpace := m.node.cloneLacksSpace || exitedOnFullDisk
	switch {
	case m.isPrimary() || !waitsForSpace:
		return name + " is not waiting for disk space: run this on a node for which pgquorum status proposes it"
	case m.opt.Rejoin.NoClone:
		return "PGQUORUM_REJOIN does not allow a clone on " + name
	case m.keepsRollbackData():
		return fmt.Sprintf("the old data of %s are the rollback copy of the last %s: pgquorum %[2]s --finish gives "+
			"that up, with --may-lose-commits if no standby streams", name, m.st.WayBack.Op())
	case !m.present(m.rewindSource()):
		return "there is no primary to clone"
	case m.primaryToClone() == nil:
		return msgPrimaryDamaged
	case !r.MayLose && m.mayBeAheadOfPrimary():
		return "the old data of " + name + " may have commits that no other node has: copy its volume if you want " +
			"them (docs/guides/troubleshooting.md#inspect-an-old-volume), and add --may-lose-commits"
	}
	return ""
}
