// SPDX-License-Identifier: Apache-2.0

package agent

// This is a node's own part in an election. Once it has fenced the old epoch (fence.go), it sends the raft leader a
// report: where its WAL ends, when its last lease grant expires, and whether it may win. It repeats that until the
// election ends, because messages get lost and the raft leader may change. The leader's part is in leader.go, and the
// choice of the winner in package cluster (PROTOCOL 5.2 to 5.4).

import (
	"cmp"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// sendReport sends the raft leader this node's report for the open election, if that is possible and due.
func (m *Machine) sendReport() {
	if !m.mayReport() {
		return
	}
	// A report with a position has an interval of its own, so that it does not wait behind one without.
	key := "report"
	if m.node.end.known() {
		key = "report of position"
	}
	if !m.tryRepeat(key, statusInterval) {
		return
	}
	r := m.electionReport()
	if m.isRaftLeader() {
		m.leader.recordReport(m.now, r)
	}
	m.send(m.raftLeader, cluster.Envelope{Report: &r})
}

// mayReport reports whether this node is fenced for the open election, and its WAL stands still.
func (m *Machine) mayReport() bool {
	if !m.electing() || m.catchingUp() {
		return false
	}
	return m.fencedEpoch() >= m.st.Election.Epoch && m.registered()
}

// electionReport is what the raft leader needs to know of this node (PROTOCOL 5.2.c).
func (m *Machine) electionReport() cluster.Report {
	n := &m.node
	isOldPrimary := m.st.Primary() == m.opt.Self
	// After a rewind or clone, the node may have less than it once acknowledged. Until it has that again, its position
	// must not count as proof of what was committed (PROTOCOL 8.4).
	reachesFloor := n.floor.Compare(n.end.pos) <= 0
	r := cluster.Report{
		Inc:      m.opt.Self,
		Boot:     m.opt.Boot,
		Election: m.st.Election.Index,
		Promise:  m.promise.durable,

		Known:     n.end.known() && !m.otherSystem() && reachesFloor,
		Position:  n.end.pos,
		HighestTL: max(n.highestTL, n.diskTL, n.end.pos.Timeline),
		// In async mode this bounds the loss. A former primary counts as knowing it, even without an LSN (PROTOCOL 3.5.b).
		PrimaryEnd: cmp.Or(n.primaryEnd, cluster.Position{Timeline: n.lastPrimaryTimeline}),

		GrantAgeMS:   (m.now - m.voter.grants.At).Milliseconds(),
		GrantLeaseMS: m.voter.grants.Lease.Milliseconds(),
		Killed:       isOldPrimary, // it is fenced, so its Postgres writes no more
		Evidence:     m.evidence(),

		Priority: m.opt.Priority,
		Backlog:  m.pg.Backlog,
		Running:  m.pg.Running,

		// For an election that replaces the data: the upgraded or restored data that this node offers, why an upgrade
		// has failed here, and whether it has the old data for a rollback.
		Upgraded:    m.upgradedData(),
		NotUpgraded: n.notUpgraded,
		Back:        m.mayRollBack(),
	}
	r.Eligible, r.WhyNot = m.eligible()

	// A single data node offers its upgraded copy only together with old data that could win. Otherwise the copy would win
	// as a last resort (PROTOCOL 20.10), which keeps no old data.
	hasUpgradedCopy := n.upgraded != nil && m.st.UpgradesCopy()
	oldDataCouldWin := r.Known && r.Eligible
	if hasUpgradedCopy && !oldDataCouldWin {
		r.Upgraded = nil
	}
	if isOldPrimary {
		// Evidence is what a node has seen of the primary's death, which the primary itself cannot testify to.
		r.Evidence = nil
		if r.Known && r.Position.Compare(r.PrimaryEnd) > 0 {
			r.PrimaryEnd = r.Position
		}
	}
	return r
}

// eligible reports whether this node may win an election and, if not, why.
func (m *Machine) eligible() (bool, string) {
	switch {
	case m.opt.Witness:
		return false, "witness"
	case m.opt.Learner:
		return false, "learner"
	case m.opt.Priority == 0:
		return false, "priority 0"
	case m.stop.begun:
		return false, "stopping"
	case m.node.disk == cluster.DiskUnknown:
		return false, "its data directory has not been read yet"
	case m.node.disk != cluster.DiskPresent:
		return false, "no usable data"
	case m.node.usesUpData(m.st): // its position still shows that another node has all data (PROTOCOL 20.5)
		return false, "pg_upgrade has run on its data"
	case m.outdated():
		return false, "its data is from before " + lastReplacement(m.st)
	case m.otherSystem():
		return false, "data of another cluster"
	case m.tablespaces.Unfit:
		return false, "a tablespace is unavailable"
	case !m.space.MayPromote():
		return false, m.space.shortage()
	}
	return true, ""
}

// lastReplacement names what last replaced the cluster's data.
func lastReplacement(s *cluster.State) string {
	names := map[cluster.Cause]string{
		cluster.CauseUpgrade: "the upgrade", cluster.CauseUndo: "the upgrade was undone",
		cluster.CauseRestore: "the restore", cluster.CauseUndoRestore: "the restore was undone",
	}
	for _, e := range slices.Backward(s.Epochs) {
		// Root marks an epoch that began with other data than its predecessor's.
		if e.Root && names[e.Cause] != "" {
			return names[e.Cause]
		}
	}
	return "the cluster's data was replaced"
}

// nobodyMayWin reports whether an election could not end now, whatever the positions are.
func (m *Machine) nobodyMayWin() bool {
	if selfMayWin, _ := m.eligible(); selfMayWin {
		return false
	}
	mayWin := func(p *peer) bool { return m.present(p) && p.status.Eligible && m.st.InSets(p.inc) }
	return !slices.ContainsFunc(m.peers, mayWin)
}

// couldFailover reports whether the other nodes that are linked could elect a primary (PROTOCOL 5.1.b). With this node's
// vote they must have a majority. Without its data they must have coverage: enough members of the durability set that
// one of them is sure to have every acknowledged commit.
func (m *Machine) couldFailover() bool {
	linked := []cluster.Incarnation{m.opt.Self}
	var candidates []cluster.Incarnation
	for _, p := range m.peers {
		if !p.linked() {
			continue
		}
		linked = append(linked, p.inc)
		if m.present(p) && p.status.Known && p.status.Eligible {
			candidates = append(candidates, p.inc)
		}
	}
	return m.st.HasMajority(linked) && m.st.Covered(candidates) && slices.ContainsFunc(candidates, m.st.InSets)
}
