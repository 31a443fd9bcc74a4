// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// stopGuardState is the wait before a planned stop (PGQUORUM_STOP_GUARD). If an orchestrator stops all containers at
// once, it turns that into a rolling stop. Until the wait is over the node works as before, and may even become the
// primary.
type stopGuardState struct {
	on      bool
	since   time.Duration
	waiting string // what it waits for, as logged last
}

// stopGuardMinWait is how long a node waits before it believes that the others are healthy. They may have been told to
// stop at the same moment, which their next status will show.
const stopGuardMinWait = 5 * statusInterval

// stopPeer is a data node, as seen by a node that has to stop.
type stopPeer struct {
	name    cluster.NodeName
	present bool // it is linked and sends its status
	leaving bool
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

// stopGuardStep begins the wait, or reports that it is over.
func (m *Machine) stopGuardStep() bool {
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
	waits := stopBlockers(self, others)
	switch {
	case m.now > g.since+m.opt.StopGuard:
		m.log(waits != "", "planned stop waits no longer", "", cmp.Or(waits, "the other nodes are healthy"))
	case m.now < g.since+stopGuardMinWait:
		return false
	case waits != "":
		if waits != g.waiting {
			g.waiting = waits
			m.logInfo("the planned stop waits: " + waits)
		}
		return false
	}
	g.on = false
	return true
}

// stopPeers are this node and the other data nodes.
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
			o.present, o.leaving, o.guarded = true, p.leaving || s.Leaving, s.Guarded
			o.healthy = s.Serving || (s.Role == cluster.RoleFollowing && s.Streaming && slices.Contains(m.st.D.Set, mb.Inc))
		}
		others = append(others, o)
	}
	return self, others
}
