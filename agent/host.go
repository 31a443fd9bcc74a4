// SPDX-License-Identifier: Apache-2.0

package agent

// A job reads the core, and writes only its own state. For all else it has a host: an interface, declared beside the job,
// that lists what it may ask of the others. The Machine is every job's host. This file has what all hosts share, and
// those answers that no other file needs.

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// effects are the actions that every job may emit.
type effects interface {
	emit(a Action)
	send(to cluster.Incarnation, env cluster.Envelope)
	propose(what string, c cluster.Command)
	runTask(t Task)
	tryRepeat(what string, every time.Duration) bool

	answer(to cluster.Incarnation, id uint64, r cluster.Response)
	refuse(from cluster.Incarnation, r cluster.Request, why string)
	forwardToPrimary(from cluster.Incarnation, r cluster.Request) (forwarded bool)

	log(warn bool, msg string, rule cluster.RuleID, reason string)
	logInfo(sentences ...string)
}

// connectJobs gives each job the core and its host.
func (m *Machine) connectJobs() {
	c := &m.core
	m.backups = backupJob{core: c, host: m}
	m.schedule = scheduleJob{core: c, host: m}
	m.keys = keysJob{core: c, host: m}
	m.restart = restartJob{core: c, host: m}
	m.image = imageJob{core: c, host: m}
	m.membership = membershipJob{core: c, host: m, mismatches: map[cluster.NodeName]cluster.Mismatch{}}
	m.pause = pauseJob{core: c, host: m}
	m.recovery = recoverJob{core: c, host: m}
	m.speed = speedJob{core: c, host: m}
	m.ports = portJob{core: c, host: m}
	m.outage = outageJob{core: c, host: m}
	m.interruptions = interruptionJob{core: c, host: m}
}

// admitsClients reports whether this node's Postgres has let clients in as the primary. Unlike serves, it holds while the
// lease has lapsed, and in an election until Postgres is killed.
func (m *Machine) admitsClients() bool { return m.node.serving }

// primaryHasServed reports whether this node has seen the primary of the present epoch serve.
func (m *Machine) primaryHasServed() bool { return m.leader.hasServed }

func (m *Machine) refusesWrites() bool { return m.readOnly.why != "" }

func (m *Machine) expediteStatus() { m.status.expedite() }

func (m *Machine) removalReason() string { return m.membership.removalReason() }

func (m *Machine) beginHandover(o handoverOrder) { m.handover.begin(m, o) }

func (m *Machine) handsOver() bool { return m.handover.active() }

func (m *Machine) slotsSurviveOn(standby *cluster.Status) bool { return m.slots.surviveOn(standby) }

func (m *Machine) upgradeAwaitsImageCheck() bool { return m.upgrade.attempt.phase == upgradeIndexCheck }

// upstreamNode is the node from which this one should get its WAL: the primary, or the donor of a catch-up.
func (m *Machine) upstreamNode() cluster.Incarnation {
	if c := m.node.catchUp; c != nil && m.electing() {
		return c.Donor
	}
	return m.st.Primary()
}

func (m *Machine) survivorData() survivorData {
	n := &m.node
	return survivorData{system: n.system, lineage: n.lineage, knowsEnd: n.knowsEnd(), primaryEnd: n.primaryEnd}
}
