// SPDX-License-Identifier: Apache-2.0

package agent

// An orchestrator that updates a service may stop all its containers at once. With PGQUORUM_STOP_GUARD, a node that is
// told to stop first waits, for at most that long, until every other data node is healthy. Nodes that wait say so in
// their status, and all apply the same order, so they stop one at a time. Until its wait is over a node works as
// before, and may even become the primary.

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// stopGuardState is the wait before a planned stop.
type stopGuardState struct {
	on      bool          // the node waits
	since   time.Duration // when the signal came
	waiting string        // what it waits for, as logged last
}

// stopGuardMinWait is how long a node waits before it believes that the others are healthy. They may have been told to
// stop at the same moment, which their next status will show.
const stopGuardMinWait = 5 * statusInterval

// stopPeer is a data node, as seen by a node that has to stop.
type stopPeer struct {
	name    cluster.NodeName
	present bool // it is linked and sends its status
	leaving bool // its stop has begun
	healthy bool // it serves, or it streams and is in the durability set
	guarded bool // it waits to stop, too
	primary bool
}

// stopsBefore is the order in which waiting nodes stop: standbys first, so that the primary changes only once, and then
// by name.
func stopsBefore(a, b stopPeer) bool {
	if a.primary != b.primary {
		return b.primary
	}
	return a.name < b.name
}

// stopBlockers reports what a planned stop of self has to wait for. It is empty if self may stop.
func stopBlockers(self stopPeer, others []stopPeer) string {
	var why []string
	for _, o := range others {
		switch {
		case !o.present:
			why = append(why, string(o.name)+" is not reachable")
		case o.leaving:
			why = append(why, string(o.name)+" is stopping")
		case !o.healthy:
			why = append(why, string(o.name)+" is not in sync")
		case o.guarded && stopsBefore(o, self):
			why = append(why, string(o.name)+" is to stop first")
		}
	}
	return strings.Join(why, ", ")
}

// stopGuardStep begins the wait, continues it or ends it. It reports whether the stop may begin.
func (m *Machine) stopGuardStep() (mayStop bool) {
	g := &m.stop.guard
	self, others := m.stopPeers()
	if !g.on {
		if m.opt.StopGuard == 0 || len(others) == 0 {
			return true
		}
		g.on, g.since = true, m.now
		m.status.expedite()
		return false
	}
	blockers := stopBlockers(self, others)
	if m.now > g.since+m.opt.StopGuard {
		m.log(blockers != "", "planned stop waits no longer", "", cmp.Or(blockers, "the other nodes are healthy"))
		g.on = false
		return true
	}
	if m.now < g.since+stopGuardMinWait {
		return false
	}
	if blockers == "" {
		g.on = false
		return true
	}
	if blockers != g.waiting {
		g.waiting = blockers
		m.logInfo("the planned stop waits: " + blockers)
	}
	return false
}

// stopPeers are this node and the other data nodes. Read replicas are left out, because no commit waits for them.
func (m *Machine) stopPeers() (self stopPeer, others []stopPeer) {
	self = stopPeer{name: m.opt.Name, primary: m.isPrimary()}
	for i := range m.st.Members {
		mb := &m.st.Members[i]
		if mb.Witness || mb.Learner || mb.Inc == m.opt.Self {
			continue
		}
		o := stopPeer{name: mb.Name, primary: mb.Inc == m.st.Primary() && !m.electing()}
		if p := m.peers.get(mb.Inc); m.present(p) {
			s := p.status
			inSync := s.Role == cluster.RoleFollowing && s.Streaming && slices.Contains(m.st.D.Set, mb.Inc)
			o.present = true
			o.leaving = p.leaving || s.Leaving
			o.guarded = s.Guarded
			o.healthy = s.Serving || inSync
		}
		others = append(others, o)
	}
	return self, others
}
