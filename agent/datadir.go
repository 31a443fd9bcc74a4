// SPDX-License-Identifier: Apache-2.0

package agent

// Elections, attaching and rejoining all rest on one question: where does this node's WAL end? A wrong answer can lose
// commits. The machine reads no files, so this file keeps what tasks have last found in the data directory, and how far
// that can still be relied on.
//
// The end of WAL counts as known only from a reading that was made while nothing could move it. Whatever may move it
// invalidates it, and the node table has it read again when it is needed. Each reading is also checked against the
// cluster's history, since somebody may have promoted or edited the data behind the cluster's back.

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// dataDirState is what is known about the data directory.
type dataDirState struct {
	disk      cluster.DiskKind // what it holds; DiskUnknown has it inspected
	system    cluster.SystemID // Postgres' system identifier of that data
	alternate cluster.Upgraded // a second, complete data directory, from an upgrade or restore; zero: none (PROTOCOL 20.7)
	diskTL    cluster.Timeline // in the control file
	highestTL cluster.Timeline // the highest that was seen in pg_wal; it never falls

	end     walEnd
	lineage cluster.History // of end's timeline, by its history file
	// floor is what this node may have acknowledged before its WAL was replaced. Until it has that much again, it reports
	// its position as unknown (PROTOCOL 8.4).
	floor      cluster.Position
	continuity continuity // whether the WAL was reset or shortened while Postgres was down

	copy   copyState // what has become of the last rewind or clone
	clones int       // that have finished since PID 1 started

	// On the founder, whose data a new cluster begins with.
	initialized bool            // that data is ready
	base        cluster.History // the timelines that it had before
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
	pos     cluster.Position // the last one that was read; it stays when the quality changes
	quality endQuality
	crashed bool          // no shutdown record shows that nothing is missing after pos
	readAt  time.Duration // when it was read
}

// endQuality is how far a walEnd can be relied on. Only endKnown counts in an election.
type endQuality uint8

const (
	endUnknown      endQuality = iota // it has not been read, or may have moved since
	endClaimed                        // the data is not consistent yet, so pos is only good enough to attach a new copy
	endKnown                          // pos is where it ends
	endUnreadable                     // the files do not show it: it is read again once Postgres has run
	endForeign                        // the data is on a timeline that no election assigned, or that began too early
	endDiscontinued                   // pos is where it ends, but it was reset or has lost its end: see continuity
)

// walEndOf is the end of WAL as a task has found it, before any check against the history.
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
		n.disk = r.Disk
		n.system = r.System
		n.diskTL = r.DiskTL
		n.alternate = r.Beside
	}
	// An interrupted directory is never started, so it has no position. But if its WAL is complete, that shows what the
	// node may have acknowledged, and a clone must have all of it again.
	if r.Disk == cluster.DiskInterrupted && r.Position.Timeline != 0 {
		n.floor = m.raisedFloor(r.Position)
		r.Position = cluster.Position{}
	}
	m.recordWALEnd(r)
	n.continuity.recordInspection(m, r)
}

// recordWALEnd records the end of WAL, which was read while nothing could move it.
func (m *Machine) recordWALEnd(r Result) {
	n := &m.node
	n.end = walEndOf(r)
	n.end.readAt = m.now
	n.lineage = r.History
	n.highestTL = max(n.highestTL, r.HighestTL)
	if r.DiskTL != 0 {
		n.diskTL = r.DiskTL
	}
	if r.Claim { // a rewound directory on which Postgres has not run, also if PID 1 has started again since
		n.copy = copyNew
	}
	m.pg.Backlog = r.Backlog

	// Whatever an upstream has said, it was about the former end.
	n.diverged = false
	n.upstream.park()

	m.checkTimeline(r)
	m.checkPromotion(r)
	delete(m.lastDone, "report of position") // an open election gets the new position at once
}

// checkTimeline discounts the position of data that was promoted outside the cluster. Elections assign only every other
// timeline number, and a manual promotion takes the next one, so the number itself shows that (PROTOCOL 5.5.h).
func (m *Machine) checkTimeline(r Result) {
	n := &m.node
	if m.st.Assigned(n.end.pos.Timeline) && m.st.Assigned(n.diskTL) {
		return
	}
	n.end.quality = endForeign
	n.floor = m.raisedFloor(m.endBeforeForeignTimeline(r))
	m.log(true, "foreign timeline", "", fmt.Sprintf(
		"the data is at %s, control file on timeline %d, which no election assigned: this Postgres was promoted manually",
		n.end.pos, n.diskTL))
}

// checkPromotion discounts the position if a promotion has lost WAL that the elected node had reported. Postgres takes a
// record that it cannot read for the end of WAL, and begins the new timeline there. That timeline would win every later
// election, although it lacks commits (PROTOCOL 5.6.h).
func (m *Machine) checkPromotion(r Result) {
	n := &m.node
	// D.Set is the primary and its synchronous standbys.
	isOnlyCopy := len(m.st.D.Set) < 2
	if isOnlyCopy { // no other node has anything better
		return
	}
	// The elected node must still have what it was elected with. Earlier epochs count too, because usually the next
	// election has begun when the node reads its WAL.
	for _, e := range slices.Backward(m.st.Epochs) {
		if e.Root { // the present data began here
			break
		}
		if e.Primary == m.opt.Self && n.end.known() && n.end.pos.Compare(e.Elected) < 0 {
			n.floor = m.raisedFloor(e.Elected)
		}
	}
	// No node may rely on a timeline that begins too early.
	elected, early := m.st.BranchedEarly(max(r.DiskTL, r.Position.Timeline), r.History)
	if !early {
		return
	}
	n.end.quality = endForeign
	n.floor = m.raisedFloor(elected)
	m.log(true, "wal is missing", "", fmt.Sprintf("a promotion could not read the WAL up to %s: "+
		"this data directory is no longer eligible; check the disk of the node that was promoted", elected))
}

// usableDiskKind classifies the data directory for the node table. With an unavailable tablespace it counts as
// incomplete, so that it is cloned. But its position is read first: that is the floor of the clone (PROTOCOL 8.4).
func (m *Machine) usableDiskKind() cluster.DiskKind {
	n := &m.node
	if !m.tablespaces.Unfit || m.pg.Running {
		return n.disk
	}
	isClusterData := n.disk == cluster.DiskPresent && !m.otherSystem()
	wasRead := n.end.quality != endUnknown
	hasOtherDefect := n.end.quality == endForeign || n.end.quality == endDiscontinued // which the table handles itself
	if isClusterData && wasRead && !hasOtherDefect {
		return cluster.DiskInterrupted
	}
	return n.disk
}

// onTablespacesSeen records what is wrong with the tablespaces. It kills the Postgres of a standby that is unfit to run
// with them, and might write into another node's files. It never kills a primary (PROTOCOL 8.7).
func (m *Machine) onTablespacesSeen(e TablespacesSeen) {
	if e.Defect != "" && e.Defect != m.tablespaces.Defect {
		m.log(true, "tablespace", "", e.Defect)
	}
	troubleEnded := e.Defect == "" && m.tablespaces.Defect != ""
	if troubleEnded && m.node.disk == cluster.DiskInterrupted && m.tasks.foreground == nil {
		m.node.disk = cluster.DiskUnknown // somebody brought the files back, so the data is inspected again
	}
	m.tablespaces = e
	if !e.Unfit || m.st == nil {
		return
	}
	runsAsStandby := m.pg.Running && !m.mayWrite() && !m.isPrimary()
	if runsAsStandby {
		m.killPostgres()
	}
}

// walUnreadable reports whether the files do not show where the WAL ends, although they should. Those of a running
// server, or of a copy that has never run, need not.
func (m *Machine) walUnreadable() bool {
	n := &m.node
	shouldShowEnd := n.disk == cluster.DiskPresent && n.copy != copyNew && !m.pg.Running
	return shouldShowEnd && n.end.quality == endUnreadable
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
		n.taskFailure = "its WAL cannot be read, and its tables may have commits that the cluster has discarded: " +
			"move this volume aside, and keep it"
	}
	m.node.backoff(m.now)
}

// otherSystem reports whether the data here belong to another Postgres cluster.
func (m *Machine) otherSystem() bool {
	return m.st != nil && m.st.OtherSystem(m.node.disk, m.node.system)
}

// outdated reports whether an upgrade, a restore or a rollback has replaced the data that this node has.
func (m *Machine) outdated() bool { return m.st != nil && m.st.Outdated(m.node.disk, m.node.system) }

// holding is what this node has in place of the cluster's present data. It is empty if the node has that data, or has
// not looked yet (PROTOCOL 20.14).
func (m *Machine) holding() cluster.Holding {
	n := &m.node
	aboutToInstall := n.alternate.System != 0 && n.alternate.System == m.st.System
	noCompleteData := n.disk == cluster.DiskEmpty || n.disk == cluster.DiskInterrupted
	inconsistentCopy := n.end.quality == endClaimed && !m.pg.Running
	switch {
	case aboutToInstall:
		return ""
	case m.outdated():
		return cluster.HoldsSuperseded
	case m.hasOnlyUpgradedData():
		return cluster.HoldsUpgraded
	case noCompleteData || inconsistentCopy:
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
