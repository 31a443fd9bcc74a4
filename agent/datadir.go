// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// dataDirState is what is known about the data directory.
type dataDirState struct {
	disk        cluster.DiskKind
	system      cluster.SystemID
	alternate   cluster.Upgraded // the other complete data directory, if there is one (PROTOCOL 20.7)
	diskTL      cluster.Timeline // in the control file
	highestTL   cluster.Timeline // in pg_wal
	base        cluster.History  // of the founder's data
	initialized bool             // the founder's data is ready
	end         walEnd
	lineage     cluster.History  // of end's timeline, by its history file
	floor       cluster.Position // what this node must have again before its position counts (PROTOCOL 8.4)
	copy        copyState
	clones      int // that have finished
	continuity  continuity
}

// knowsEnd reports whether the node has WAL, and knows where it ends.
func (d *dataDirState) knowsEnd() bool { return d.end.known() && d.end.pos.Timeline != 0 }

// copying reports whether the data is a rewind or clone that has not streamed yet.
func (d *dataDirState) copying() bool { return d.copy == copyNew || d.copy == copyRan }

// requireInspection has the data directory inspected again, because a failed task may have changed it.
func (d *dataDirState) requireInspection() {
	d.disk = cluster.DiskUnknown
	d.end.invalidate()
}

// walEnd is where this node's WAL ends, and how far that can be relied on.
type walEnd struct {
	pos     cluster.Position
	quality endQuality
	crashed bool          // no shutdown record shows that nothing is missing after pos
	readAt  time.Duration // when it was read
}

type endQuality uint8

const (
	endUnknown      endQuality = iota // it has not been read, or may have moved since
	endClaimed                        // the data is not consistent yet: pos is good enough to attach a new clone, but not for an election
	endKnown                          // pos is where it ends
	endUnreadable                     // the files do not show it: it is read again once Postgres has run
	endForeign                        // the data is on a timeline that no election assigned, or that began too early
	endDiscontinued                   // pos is where it ends, but it was reset or has lost its end: see continuity
)

func walEndOf(r Result) walEnd {
	e := walEnd{pos: r.Position, quality: endUnreadable, crashed: r.Crashed}
	switch {
	case r.Known:
		e.quality = endKnown
	case r.Claim:
		e.quality = endClaimed
	}
	return e
}

func (e *walEnd) known() bool { return e.quality == endKnown }

// invalidate marks the position as stale, because the WAL may have changed. A defect of the data stays recorded.
func (e *walEnd) invalidate() {
	if e.quality == endKnown || e.quality == endClaimed {
		e.quality = endUnknown
	}
}

// retryUnreadable has an unreadable end read again: Postgres has run, and may have left files that show it.
func (e *walEnd) retryUnreadable() {
	if e.quality == endUnreadable {
		e.quality = endUnknown
	}
}

// recordDataDir records the result of an inspection of the data directory.
func (m *Machine) recordDataDir(r Result) {
	n := &m.node
	if r.Disk != "" {
		n.disk, n.system, n.diskTL, n.alternate = r.Disk, r.System, r.DiskTL, r.Beside
	}
	if r.Disk == cluster.DiskInterrupted && r.Position.Timeline != 0 { // its WAL is complete: a clone must have all of it again
		n.floor, r.Position = m.raisedFloor(r.Position), cluster.Position{}
	}
	m.recordWALEnd(r)
	n.continuity.recordInspection(m, r)
}

// recordWALEnd records the end of WAL, which was read while nothing could move it.
func (m *Machine) recordWALEnd(r Result) {
	n := &m.node
	n.highestTL = max(n.highestTL, r.HighestTL)
	n.end, n.lineage = walEndOf(r), r.History
	n.end.readAt = m.now
	if r.Claim { // a rewound directory on which Postgres has not run, also if PID 1 has started again since
		n.copy = copyNew
	}
	if r.DiskTL != 0 {
		n.diskTL = r.DiskTL
	}
	n.diverged = false
	n.upstream.park()
	m.pg.Backlog = r.Backlog
	if !m.st.Assigned(n.end.pos.Timeline) || !m.st.Assigned(n.diskTL) {
		n.end.quality = endForeign
		n.floor = m.raisedFloor(m.endBeforeForeignTimeline(r))
		m.log(true, "foreign timeline", "", fmt.Sprintf("the data is at %s, control file on timeline %d, which no election assigned: this Postgres was promoted manually",
			n.end.pos, n.diskTL))
	}
	m.checkPromotion(r)
	delete(m.lastDone, "report of position")
}

// checkPromotion discounts the position if a promotion lost WAL that the elected node had reported (PROTOCOL 5.6.h),
// unless there is no other copy.
func (m *Machine) checkPromotion(r Result) {
	n := &m.node
	if len(m.st.D.Set) < 2 {
		return
	}
	for _, e := range slices.Backward(m.st.Epochs) { // usually the next election has begun when the node reads its WAL
		if e.Root {
			break
		}
		if e.Primary == m.opt.Self && n.end.known() && n.end.pos.Compare(e.Elected) < 0 {
			n.floor = m.raisedFloor(e.Elected)
		}
	}
	if elected, early := m.st.BranchedEarly(max(r.DiskTL, r.Position.Timeline), r.History); early {
		n.end.quality, n.floor = endForeign, m.raisedFloor(elected)
		m.log(true, "wal is missing", "", fmt.Sprintf("a promotion could not read the WAL up to %s: this data directory is no longer eligible; check the disk of the node that was promoted", elected))
	}
}

// usableDiskKind classifies the data directory for the node table. With an unavailable tablespace it counts as
// incomplete, but only after its position has been read: that is the floor of the clone (PROTOCOL 8.4).
func (m *Machine) usableDiskKind() cluster.DiskKind {
	n := &m.node
	read := n.end.quality != endUnknown && n.end.quality != endForeign && n.end.quality != endDiscontinued
	if m.tablespaces.Unfit && n.disk == cluster.DiskPresent && !m.pg.Running && read && !m.otherSystem() {
		return cluster.DiskInterrupted
	}
	return n.disk
}

// onTablespacesSeen kills the Postgres of a standby that writes into another node's files. It never kills a primary
// (PROTOCOL 8.7).
func (m *Machine) onTablespacesSeen(e TablespacesSeen) {
	if e.Trouble != "" && e.Trouble != m.tablespaces.Trouble {
		m.log(true, "tablespace", "", e.Trouble)
	}
	if e.Trouble == "" && m.tablespaces.Trouble != "" && m.node.disk == cluster.DiskInterrupted && m.tasks.foreground == nil {
		m.node.disk = cluster.DiskUnknown // somebody brought the files back
	}
	m.tablespaces = e
	if e.Unfit && m.st != nil && m.pg.Running && !m.mayWrite() && !m.isPrimary() {
		m.killPostgres()
	}
}

// walUnreadable reports whether the files do not show where the WAL ends, although they should.
func (m *Machine) walUnreadable() bool {
	n := &m.node
	return n.disk == cluster.DiskPresent && n.end.quality == endUnreadable && n.copy != copyNew && !m.pg.Running
}

// walReadAttempts is how often such a WAL is read, within some seconds, before it is considered lost.
const walReadAttempts = 5

// countWALRead counts consecutive failures to read the WAL, reports them and schedules a retry.
func (m *Machine) countWALRead() {
	n := &m.node
	if !m.walUnreadable() {
		n.failedWALReads = 0
		return
	}
	n.failedWALReads++
	n.taskFailure = "its WAL cannot be read. When there is a primary, this node is cloned again"
	if m.commitsMayBeLost() {
		n.taskFailure = "its WAL cannot be read, and its tables may have commits that the cluster has discarded: keep this volume, and give the node an empty one"
	}
	m.node.backoff(m.now)
}

// otherSystem reports whether the data here belong to another Postgres cluster.
func (m *Machine) otherSystem() bool {
	return m.st != nil && m.st.OtherSystem(m.node.disk, m.node.system)
}

// outdated reports whether the data directory is from before an upgrade.
func (m *Machine) outdated() bool { return m.st != nil && m.st.Outdated(m.node.disk, m.node.system) }

// holding is what this node has in place of the cluster's present data.
func (m *Machine) holding() cluster.Holding {
	n := &m.node
	aboutToInstall := n.alternate.System != 0 && n.alternate.System == m.st.System
	switch {
	case aboutToInstall:
	case m.outdated():
		return cluster.HoldsSuperseded
	case m.hasOnlyUpgradedData():
		return cluster.HoldsUpgraded
	case n.disk == cluster.DiskEmpty, n.disk == cluster.DiskInterrupted, n.end.quality == endClaimed && !m.pg.Running:
		return cluster.HoldsNothing
	case n.end.quality == endDiscontinued && !n.continuity.canStart:
		return cluster.HoldsNothing
	case n.end.quality == endDiscontinued:
		return cluster.HoldsDiscontinued
	}
	return ""
}

// onInspected records what an inspection has found, or what the first initialisation has made.
func (m *Machine) onInspected(r Result) {
	m.recordDataDir(r)
	m.countWALRead()
}

// onPrepared records that the founder's data is ready for the cluster, which is then proposed to raft.
func (m *Machine) onPrepared(r Result) {
	m.recordDataDir(r)
	m.node.initialized = r.System != 0
	m.node.base = r.Base
}

// onInitFailed records why the first initialisation has failed. It is not run again before PID 1 restarts
// (PROTOCOL 9.3), so there is nothing to wait for, and the node table's rule R115 reports the reason.
func (m *Machine) onInitFailed(err error) {
	n := &m.node
	n.initFailed = err.Error()
	n.taskFailure = ""
	n.retryAt = 0
	n.requireInspection()
}

// onInspectionFailed has the data directory inspected again after a failed TaskInspect or TaskPrepare. That failure
// takes the place of an earlier clone's.
func (m *Machine) onInspectionFailed(err error) {
	n := &m.node
	n.cloneFailed, n.notCloned = false, false
	n.cloneLacksSpace = isLackOfSpace(err)
	n.requireInspection()
}
