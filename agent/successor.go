// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"math"

	"github.com/pgquorum/pgquorum/cluster"
)

// chooseTarget chooses the next primary. If name is not empty, it can only be that node.
func (m *Machine) chooseTarget(name cluster.NodeName) (cluster.Incarnation, string) {
	var best *peer
	var bestHas cluster.Sender
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil || (name != "" && mb.Name != name) {
			continue
		}
		why, has := m.whyNotTarget(p, mb)
		if why == "" && name != "" && p.status.Damaged() && !m.scrub.damaged() && !m.st.Paused {
			why = damageReason + ", so it may hand over again unless failover is paused"
		}
		if why != "" {
			if name != "" {
				return 0, string(name) + " cannot take over: " + why
			}
			continue
		}
		if best == nil || cmp.Or(cmp.Compare(best.status.CandidatePenalty(), p.status.CandidatePenalty()), m.pg.compareStandbys(has, bestHas)) > 0 {
			best, bestHas = p, has
		}
	}
	switch {
	case best != nil:
		return best.inc, ""
	case name == m.opt.Name:
		return 0, string(name) + " is the primary already"
	case name != "":
		return 0, string(name) + " is not a member of this cluster"
	}
	return 0, "no standby can take over"
}

// reconnectingTarget returns a standby that could take over but for a stream that ended a moment ago, or 0. Each change
// of the durability set ends all WAL senders (PROTOCOL 3.3.a), so an operator's switchover waits for such a standby.
func (m *Machine) reconnectingTarget(name cluster.NodeName) cluster.Incarnation {
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil || (name != "" && mb.Name != name) || p.streamedAt == 0 || m.overdue(p.streamedAt, targetCatchUpTimeout) {
			continue
		}
		if why, _ := m.whyNotTarget(p, mb); why == notStreaming {
			return p.inc
		}
	}
	return 0
}

// recordStreams notes which members stream from this primary.
func (m *Machine) recordStreams() {
	for _, p := range m.peers {
		if mb := m.st.Member(p.inc); mb != nil {
			if _, streams := m.walSenderOf(mb); streams {
				p.streamedAt = m.now
			}
		}
	}
}

// compareStandbys compares two standbys. If both have almost all WAL, it compares their replay positions; otherwise
// their flush positions.
func (f *Facts) compareStandbys(a, b cluster.Sender) int {
	flush := cmp.Compare(a.Flush, b.Flush)
	if min(a.Flush, b.Flush)+cluster.SegmentBytes <= f.Position.LSN {
		return flush
	}
	return cmp.Or(cmp.Compare(a.Replay, b.Replay), flush)
}

// whyNotTarget returns why a peer cannot take over. If it can, it returns "" and the peer's WAL sender.
func (m *Machine) whyNotTarget(p *peer, mb *cluster.Member) (string, cluster.Sender) {
	var none cluster.Sender
	switch {
	case !m.st.InSets(p.inc):
		return "not in the set of synchronous nodes", none
	case m.st.Dismissed(mb.Name):
		return "about to be removed", none
	case !m.present(p):
		return "not reachable", none
	case p.leaving || p.status.Leaving:
		return "stopping", none
	case !p.status.Eligible:
		return p.status.WhyNot, none
	case p.status.StuckWhy != "":
		return p.status.StuckWhy, none
	case p.status.Task == string(cluster.TaskStartStandby): // it may stream all the same (PROTOCOL 5.6.g)
		return "its postgres is still starting", none
	case p.status.Barred:
		return "other nodes could not follow it, or its pg_hba.conf is wrong: see its TROUBLE in pgquorum status", none
	case p.status.Lacks && !m.image.lacks:
		return "its image lacks what clients use: see pgquorum status", none
	}
	if has, streams := m.walSenderOf(mb); streams {
		return "", has
	}
	return notStreaming, none
}

const notStreaming = "not streaming"

// walSenderOf returns a member's WAL sender, if the member streams from this primary.
func (m *Machine) walSenderOf(mb *cluster.Member) (has cluster.Sender, streams bool) {
	name := cluster.SyncName(mb.Name, mb.Inc, m.epoch())
	for _, s := range m.pg.Senders {
		if s.App == name && s.State == "streaming" {
			return s, true
		}
	}
	return has, false
}

// successor returns the best standby that can take over and fits, or zero.
func (m *Machine) successor(fits func(*peer) bool) (best cluster.Incarnation) {
	least := math.MaxInt
	for _, p := range m.peers {
		if mb := m.st.Member(p.inc); mb != nil {
			if why, _ := m.whyNotTarget(p, mb); why == "" && fits(p) && p.status.CandidatePenalty() < least {
				best, least = p.inc, p.status.CandidatePenalty()
			}
		}
	}
	return best
}
