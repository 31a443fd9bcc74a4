// SPDX-License-Identifier: Apache-2.0

package agent

// Before a planned change, the primary chooses its target: the standby that gets all WAL, and is favoured in the
// election that follows. A bad choice would stop a healthy primary for a node that cannot serve, so the target must be
// a synchronous standby that streams and reports no obstacle. Among those, the one with the fewest shortcomings is
// best, then one that spares the clients a second change, and then the one that is least behind (PROTOCOL 10.10).

import (
	"cmp"
	"math"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// notStreaming is the reason of whyNotTarget for a standby that is fit in every other way.
const notStreaming = "not streaming"

// chooseTarget chooses the next primary. If name is not empty, it can only be that node. If there is none, it returns
// zero and the reason.
func (m *Machine) chooseTarget(name cluster.NodeName) (cluster.Incarnation, string) {
	if name != "" {
		return m.namedTarget(name)
	}
	var best *peer
	var bestSender cluster.Sender
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil {
			continue
		}
		why, sender := m.whyNotTarget(p, mb)
		if why != "" {
			continue
		}
		if best == nil || m.isBetterTarget(p, sender, best, bestSender) {
			best, bestSender = p, sender
		}
	}
	if best == nil {
		return 0, "no standby can take over"
	}
	return best.inc, ""
}

func (m *Machine) isBetterTarget(a *peer, senderA cluster.Sender, b *peer, senderB cluster.Sender) bool {
	if penaltyA, penaltyB := a.status.CandidatePenalty(), b.status.CandidatePenalty(); penaltyA != penaltyB {
		return penaltyA < penaltyB
	}
	// Clients would wait for a target that is far behind, or the change would be called off.
	areClose := max(senderA.Replay, senderB.Replay)-min(senderA.Replay, senderB.Replay) < cluster.SegmentBytes
	if byPast := m.compareRecentPast(a, b); byPast != 0 && areClose {
		return byPast > 0
	}
	return m.pg.compareStandbys(senderA, senderB) > 0
}

// newcomerTime is for how long a node that has joined the cluster counts as untried.
const newcomerTime = 10 * time.Minute

// compareRecentPast is positive if a is more likely than b to stay the primary.
func (m *Machine) compareRecentPast(a, b *peer) int {
	isNewcomer := func(p *peer) bool { return p.joiningAt != 0 && m.now < p.joiningAt+newcomerTime }
	switch {
	case isNewcomer(a) && !isNewcomer(b):
		return -1
	case isNewcomer(b) && !isNewcomer(a):
		return 1
	case m.stop.begun: // if the containers are restarted in turn, the one that was restarted last has had its turn
		return cmp.Compare(a.restartedAt, b.restartedAt)
	}
	return 0
}

// namedTarget returns the target that an operator has named, or zero and why it cannot take over.
func (m *Machine) namedTarget(name cluster.NodeName) (cluster.Incarnation, string) {
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil || mb.Name != name {
			continue
		}
		why, _ := m.whyNotTarget(p, mb)
		wouldHandBack := p.status.Damaged() && !m.scrub.damaged() && !m.st.Paused
		if why == "" && wouldHandBack {
			why = damageReason + ", so it may hand over again unless failover is paused"
		}
		if why != "" {
			return 0, string(name) + " cannot take over: " + why
		}
		return p.inc, ""
	}
	if name == m.opt.Name {
		return 0, string(name) + " is the primary already"
	}
	return 0, string(name) + " is not a member of this cluster"
}

// reconnectingTarget returns a standby that could take over but for a stream that ended a moment ago, or 0. Each change
// of the durability set ends all WAL senders (PROTOCOL 3.3.a), so an operator's switchover waits for such a standby.
func (m *Machine) reconnectingTarget(name cluster.NodeName) cluster.Incarnation {
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil || (name != "" && mb.Name != name) {
			continue
		}
		streamedLately := p.streamedAt != 0 && !m.overdue(p.streamedAt, targetCatchUpTimeout)
		if why, _ := m.whyNotTarget(p, mb); why == notStreaming && streamedLately {
			return p.inc
		}
	}
	return 0
}

// recordStreams notes which members stream from this primary.
func (m *Machine) recordStreams() {
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil {
			continue
		}
		if _, streams := m.walSenderOf(mb); streams {
			p.streamedAt = m.now
		}
	}
}

// compareStandbys is positive if a could take over sooner than b. If both have almost all WAL, what remains is their
// replay. Otherwise the one that has flushed more is ahead.
func (f *Facts) compareStandbys(a, b cluster.Sender) int {
	byFlush := cmp.Compare(a.Flush, b.Flush)
	oneIsFarBehind := min(a.Flush, b.Flush)+cluster.SegmentBytes <= f.Position.LSN
	if oneIsFarBehind {
		return byFlush
	}
	return cmp.Or(cmp.Compare(a.Replay, b.Replay), byFlush)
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
	case p.status.Lacks && !m.image.lacks: // an extension or a library (PROTOCOL 5.4.f)
		return "its image lacks what clients use: see pgquorum status", none
	}
	if sender, streams := m.walSenderOf(mb); streams {
		return "", sender
	}
	return notStreaming, none
}

// walSenderOf returns a member's WAL sender as of the last poll, if the member streams from this primary in this epoch.
func (m *Machine) walSenderOf(mb *cluster.Member) (sender cluster.Sender, streams bool) {
	name := cluster.SyncName(mb.Name, mb.Inc, m.epoch())
	for _, s := range m.pg.Senders {
		if s.App == name && s.State == "streaming" {
			return s, true
		}
	}
	return cluster.Sender{}, false
}

// successor returns the standby with the fewest shortcomings among those that can take over and satisfy fits, or zero.
// Unlike chooseTarget, it does not compare their positions.
func (m *Machine) successor(fits func(*peer) bool) (best cluster.Incarnation) {
	leastPenalty := math.MaxInt
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil {
			continue
		}
		if why, _ := m.whyNotTarget(p, mb); why != "" || !fits(p) {
			continue
		}
		if penalty := p.status.CandidatePenalty(); penalty < leastPenalty {
			best, leastPenalty = p.inc, penalty
		}
	}
	return best
}
