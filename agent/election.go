// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// sendReport sends the raft leader this node's position and whether it may win the open election (PROTOCOL 5.2).
func (m *Machine) sendReport() {
	if !m.electing() || m.catchingUp() || m.fencedEpoch() < m.st.Election.Epoch || !m.registered() || (m.opt.Witness && m.promise.durable < m.st.Election.Epoch) {
		return
	}
	n := &m.node
	key := "report"
	if n.end.known() {
		key = "report of position"
	}
	if !m.due(key, statusInterval) {
		return
	}
	r := cluster.Report{
		Inc: m.opt.Self, Boot: m.opt.Boot, Election: m.st.Election.Index, Promise: m.promise.durable,
		Known: n.end.known() && !m.otherSystem() && n.floor.Compare(n.end.pos) <= 0, Position: n.end.pos,
		HighestTL:  max(n.highestTL, n.diskTL, n.end.pos.Timeline),
		GrantAgeMS: (m.now - m.voter.grants.At).Milliseconds(), GrantLeaseMS: m.voter.grants.Lease.Milliseconds(),
		Killed:   m.st.Primary() == m.opt.Self,
		Evidence: m.evidence(), Priority: m.opt.Priority, Backlog: m.pg.Backlog, Running: m.pg.Running,
	}
	r.Eligible, r.WhyNot = m.eligible()
	r.PrimaryEnd = cmp.Or(n.primaryEnd, cluster.Position{Timeline: n.lastPrimaryTimeline}) // a former primary also counts as knowing the end (PROTOCOL 3.5.b)
	r.Upgraded, r.NotUpgraded = m.upgradedData(), n.notUpgraded
	if n.upgraded != nil && m.st.UpgradesCopy() && (!r.Known || !r.Eligible) { // it would win by PROTOCOL 20.10, which keeps no old data
		r.Upgraded = nil
	}
	r.Back = m.mayRollBack()
	if m.st.Primary() == m.opt.Self {
		r.Evidence = nil
		if r.Known && r.Position.Compare(r.PrimaryEnd) > 0 {
			r.PrimaryEnd = r.Position
		}
	}
	if m.isRaftLeader() {
		m.leader.recordReport(m.now, r)
	}
	m.send(m.raftLeader, cluster.Envelope{Report: &r})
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
		if e.Root && names[e.Cause] != "" {
			return names[e.Cause]
		}
	}
	return "the cluster's data was replaced"
}

// nobodyMayWin reports whether an election could not end now, whatever the positions are.
func (m *Machine) nobodyMayWin() bool {
	self, _ := m.eligible()
	return !self && !slices.ContainsFunc(m.peers, func(p *peer) bool { return m.present(p) && p.status.Eligible && m.st.InSets(p.inc) })
}

// couldFailover reports whether the other nodes that are linked could elect a primary: with this node's vote they have
// a majority, and they have coverage without its data (PROTOCOL 5.1.b).
func (m *Machine) couldFailover() bool {
	voters := []cluster.Incarnation{m.opt.Self}
	var data []cluster.Incarnation
	for _, p := range m.peers {
		if !p.linked() {
			continue
		}
		voters = append(voters, p.inc)
		if m.present(p) && p.status.Known && p.status.Eligible {
			data = append(data, p.inc)
		}
	}
	return m.st.HasMajority(voters) && m.st.Covered(data) && slices.ContainsFunc(data, m.st.InSets)
}
