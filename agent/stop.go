// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// stopState is the planned stop of this node (PROTOCOL 10.3). Nothing takes it back.
type stopState struct {
	guard  stopGuardState // the wait for the other nodes, before the stop begins
	begun  bool
	at     time.Duration // when it began
	forced bool          // a second signal has come
	exited bool
}

const (
	standbyWait           = 200 * time.Millisecond // how long a standby that stops stays up for the others (10.3)
	standbyWaitForPrimary = 3 * time.Second        // the same if the primary stops as well (10.3)
)

// onStopRequested begins a planned stop. A second signal skips the wait and the hand-over.
func (m *Machine) onStopRequested() {
	if m.st == nil {
		m.exit(0)
		return
	}
	if m.stop.begun || m.stop.guard.on {
		m.stop.forced = true
	}
	if !m.stop.begun && (m.stop.forced || m.stopGuardStep()) {
		m.beginStop()
	}
}

// beginStop begins a planned stop after the wait for other nodes.
func (m *Machine) beginStop() {
	m.stop.guard.on = false
	m.stop.begun, m.stop.at = true, m.now
	primary := m.isPrimary()
	for _, p := range m.peers {
		m.send(p.inc, cluster.Envelope{Leaving: &cluster.Leaving{Primary: primary}})
	}
	m.statusAt = 0
	if m.isRaftLeader() {
		for _, p := range m.peers {
			if p.linked() && !p.leaving && m.st.IsVoter(p.inc) {
				m.emit(Transfer{To: p.inc})
				break
			}
		}
	}
	if primary && m.node.serving && !m.switchover.active() && !m.stop.forced && !m.st.Paused {
		if t, _ := m.chooseTarget(""); t != 0 {
			m.beginSwitchover(t, "its container was stopped")
		}
	}
}

// stopStep takes the next step of a planned stop. It reports whether the node may do nothing else.
func (m *Machine) stopStep() bool {
	h := &m.switchover
	if m.stop.exited {
		return true
	}
	late := m.stop.forced || m.now > m.stop.at+m.opt.StopTimeout
	switch {
	case m.taskIs(TaskStop) && m.task.Patience > 0 && late:
		m.task.Patience = 0
		m.emit(Cancel{ID: m.task.ID}) // this ends the patience, and the task goes on with a fast stop
		return true
	case m.shutdownCutShort():
		m.killPostgres()
		return true
	case m.taskIs(TaskStop) || m.taskIs(TaskKill):
		return true
	case late:
	case h.active():
		return false
	case h.phase == switchoverElection || m.electing() && m.node.killed: // it waits until another node is elected
		if m.voterRemains() && (m.electing() || m.epoch() <= h.epoch || m.isPrimary()) {
			return false
		}
	case !m.isPrimary() && m.now < m.stop.at+m.standbyLinger():
		return false
	}
	if m.task != nil && !late {
		return true
	}
	if m.pg.Running {
		if late && (m.task != nil || m.switchover.active()) {
			if m.switchover.active() {
				m.failoverFromSwitchover("it had to stop before it had handed over")
			}
			m.killPostgres()
		} else {
			m.runTask(m.shutdownTask(late))
		}
		return true
	}
	if d := m.node.down; d != nil && !d.Killed && m.voterRemains() && !m.stop.forced && m.now < m.stop.at+m.opt.StopTimeout+time.Second {
		return true // the others are told first, and need not wait for the end of the lease
	}
	m.exit(0)
	return true
}

// shutdownCutShort reports whether a second signal ends a shutdown that had more time than usual.
func (m *Machine) shutdownCutShort() bool {
	return m.taskIs(TaskStop) && m.task.Shutdown > 0 && m.stop.forced && m.now > m.task.began+ShutdownLimit
}

// ShutdownLimit is how long Postgres may take to shut down, unless a planned stop has more time left. Then it is killed.
const ShutdownLimit = 8 * time.Second

// shutdownTask is the task that stops Postgres at the end of a planned stop (PROTOCOL 10.3.a). It may take the time that is left, except for the last second.
// With PGQUORUM_STOP_MODE=smart that time is for the sessions, to end by themselves.
func (m *Machine) shutdownTask(late bool) Task {
	t := Task{Kind: TaskStop, Limit: ShutdownLimit + 2*time.Second}
	switch left := m.stop.at + m.opt.StopTimeout - m.now - time.Second; {
	case late:
	case m.opt.StopSmart && left > 0:
		t.Patience = left
		t.Limit += left
	case left > ShutdownLimit && (!m.isPrimary() || m.st.Paused || !m.voterRemains()): // or the others would wait to take over
		t.Shutdown = left
		t.Limit += left - ShutdownLimit
	}
	return t
}

// voterRemains reports whether a linked voter does not stop. Without one there will be no election (PROTOCOL 10.3).
func (m *Machine) voterRemains() bool {
	return slices.ContainsFunc(m.peers, func(p *peer) bool { return p.linked() && !p.leaving && m.st.IsVoter(p.inc) })
}

// standbyLinger is how long a standby that stops stays up for others that stop too (PROTOCOL 10.3).
func (m *Machine) standbyLinger() time.Duration {
	for _, p := range m.peers {
		if p.linked() && p.leaving && (p.leftAsPrimary || p.inc == m.st.Primary()) {
			return standbyWaitForPrimary
		}
	}
	return standbyWait
}

func (m *Machine) exit(code int) {
	if !m.stop.exited {
		m.stop.exited = true
		m.emit(Exit{Code: code})
	}
}

// stopGuardState is the wait before a planned stop (PGQUORUM_STOP_GUARD). If an orchestrator stops all containers at once, it turns that into a rolling stop. Until the wait is over the node works as before, and may even become the primary.
type stopGuardState struct {
	on      bool
	since   time.Duration
	waiting string // what it waits for, as logged last
}

// stopGuardMinWait is how long a node waits before it believes that the others are healthy. They may have been told to stop at the same moment, which their next status will show.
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

// stopsBefore is the order in which waiting nodes stop: standbys first, so that the primary changes only once, and then by name.
func stopsBefore(a, b stopPeer) bool {
	if a.primary != b.primary {
		return b.primary
	}
	return a.name < b.name
}

// stopBlockers says what a planned stop of self has to wait for. It is empty if self may stop.
func stopBlockers(self stopPeer, others []stopPeer) string {
	var why []string
	for _, o := range others {
		switch {
		case !o.present:
			why = append(why, string(o.name)+" is not in reach")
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
		m.statusAt = 0
		return false
	}
	waits := stopBlockers(self, others)
	switch {
	case m.now > g.since+m.opt.StopGuard:
		m.log(waits != "", "planned stop waits no longer", "", cmp.Or(waits, "the other nodes are well"))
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
		if p := m.peer(mb.Inc); m.present(p) {
			s := p.status
			o.present, o.leaving, o.guarded = true, p.leaving || s.Leaving, s.Guarded
			o.healthy = s.Serving || s.Role == cluster.RoleFollowing && s.Streaming && slices.Contains(m.st.D.Set, mb.Inc)
		}
		others = append(others, o)
	}
	return self, others
}
