// SPDX-License-Identifier: Apache-2.0

package agent

// A scrub reads every page of the data, to find damage before a query or a clone does (PROTOCOL 24.3). It takes long,
// so it is no task: the shell's scrubber runs it, and has its own schedule. This file tells the scrubber when the data
// may be read, and orders the scrubs that the cluster needs: after a clone, on command, and when a peer reports damage.
// That last one shows whether this node is clean, and so may be the source of the peer's repair (repair.go).
//
// Orders and reports cross each other. So both carry two counters, by which a report shows which order it reflects.

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// ScrubOrder is what the shell's scrubber is to do, until the next order. None comes before a ScrubSeen.
type ScrubOrder struct {
	Run    bool   // the data is consistent and in use, so it may be read
	Pass   uint64 // when this rises, a scrub begins from the start
	Urgent bool   // a repair waits for it
	Copy   uint64 // when this rises, a clone has replaced the data
	Repair bool   // that clone was a repair
}

func (ScrubOrder) action() {}

// ScrubSeen is the scrubber's report.
type ScrubSeen struct {
	cluster.Scrub
	Pass, Copy uint64 // of the last order that it reflects
}

func (ScrubSeen) event() {}

const (
	cleanFor              = time.Hour // how long a scrub counts for a repair
	maxCheckpointInterval = time.Hour // for a standby that does not replay them
)

// scrubState is the agent's side of the scrubber.
type scrubState struct {
	exists bool       // a scrubber has reported; a witness has none
	seen   ScrubSeen  // its last report about the present data
	order  ScrubOrder // what it is to do
	sent   ScrubOrder // the last order that was emitted

	forPeer bool          // the last scrub was ordered after a peer had reported damage
	endedAt time.Duration // when that one ended; zero: it has not

	// On the primary; see checkpointForSuspects.
	checkpointAt    time.Duration // the last checkpoint
	checkpointEvery time.Duration // the wait for the next one; zero: no standby needs any
}

func (s *scrubState) damaged() bool { return len(s.seen.Damage) > 0 }

// report is for the status. It counts a scrub as running from the moment when it is ordered.
func (s *scrubState) report() cluster.Scrub {
	r := s.seen.Scrub
	if s.exists && s.seen.Pass != s.order.Pass {
		r.Running = true
		r.Progress, r.Failure = "", "" // these are of the last scrub
	}
	return r
}

// cloneBegins orders the scrub of the copy now, so that it is due even if PID 1 dies during the swap (PROTOCOL 24.6).
func (s *scrubState) cloneBegins() {
	s.order.Pass++
	s.forPeer, s.endedAt = false, 0
}

// cloned forgets all findings when other data has replaced this node's, and orders a scrub of that.
func (s *scrubState) cloned(repair bool) {
	s.cloneBegins()
	s.order.Copy++
	s.order.Repair = repair
	s.seen.Scrub = cluster.Scrub{}
}

func (m *Machine) onScrubSeen(e ScrubSeen) {
	s := &m.scrub
	s.exists = true
	if e.Copy != s.order.Copy { // it describes the replaced data
		return
	}
	if len(e.Damage) != len(s.seen.Damage) {
		m.status.expedite()
	}
	s.seen = e
}

// scrubStep orders the scrubs that other nodes wait for, and stops the scrubber while the data may be inconsistent.
func (m *Machine) scrubStep() {
	s := &m.scrub
	if !s.exists {
		return
	}
	repairWaits := m.anyMember(func(p *peer) bool { return m.present(p) && p.status.Repair.Wanted })
	m.scrubForPeers(repairWaits)
	s.order.Run = m.mayScrub()
	s.order.Urgent = repairWaits && s.forPeer && s.endedAt == 0
	if s.order != s.sent {
		s.sent = s.order
		m.emit(s.order)
	}
	m.checkpointForSuspects()
}

// scrubForPeers orders a scrub when a peer reports damage, and notes its end. If its result has expired when a repair
// waits for it, it orders another.
func (m *Machine) scrubForPeers(repairWaits bool) {
	s := &m.scrub
	if s.damaged() || !m.anyMemberIsDamaged() {
		s.forPeer, s.endedAt = false, 0
		return
	}
	hasExpired := s.endedAt != 0 && m.now >= s.endedAt+cleanFor
	if !s.forPeer || (hasExpired && repairWaits) {
		s.forPeer, s.endedAt = true, 0
		s.order.Pass++
		return
	}
	if r := s.report(); s.endedAt == 0 && !r.Running && r.Failure == "" {
		s.endedAt = m.now
	}
}

// mayScrub reports whether the data is consistent, and reading all of it would delay nothing that clients wait for.
func (m *Machine) mayScrub() bool {
	isProvenStandby := m.following() && !m.node.copying()
	inUse := m.pg.Running && (m.node.serving || isProvenStandby)
	inFailover := m.electing() || m.yields() || m.suspended()
	busy := m.tasks.foreground != nil || m.stop.begun
	return inUse && !inFailover && !busy
}

// anyMemberIsDamaged reports whether the last status of another member, however old, shows damage.
func (m *Machine) anyMemberIsDamaged() bool {
	return m.anyMember(func(p *peer) bool { return p.status.Damaged() })
}

// clean reports whether a repair may rely on this node's data. That takes a recent scrub which began after the peer had
// reported its damage, and has found none (PROTOCOL 24.5).
func (m *Machine) clean() bool {
	s := &m.scrub
	isRecent := s.endedAt != 0 && m.now < s.endedAt+cleanFor
	// Suspects are invalid pages that do not count as damage yet: see checkpointForSuspects.
	return isRecent && !s.damaged() && !s.seen.Suspects
}

// checkpointForSuspects helps a standby that has found an invalid page. Replay may be about to overwrite that, so it
// counts as damage only if it is still invalid after a later restartpoint. And a standby can make none until the
// primary writes a checkpoint (PROTOCOL 24.2). These come less and less often, in case the standby does not replay
// them.
func (m *Machine) checkpointForSuspects() {
	s := &m.scrub
	hasSuspects := func(p *peer) bool { return p.linked() && p.status != nil && p.status.Scrub.Suspects }
	if !m.node.serving || !m.anyMember(hasSuspects) {
		s.checkpointEvery = 0
		return
	}
	if !s.order.Run || m.tasks.inBackground(TaskReclaimWAL) {
		return
	}
	if m.tryRepeatSince(&s.checkpointAt, s.checkpointEvery) {
		s.checkpointEvery = min(2*max(s.checkpointEvery, time.Second), maxCheckpointInterval)
		m.runTask(Task{Kind: TaskReclaimWAL, Limit: 10 * time.Minute}) // that task is just a checkpoint
	}
}

// handleVerify has one node begin a scrub, for `pgquorum verify`.
func (m *Machine) handleVerify(from cluster.Incarnation, r cluster.Request) {
	name := cmp.Or(r.Target, m.opt.Name)
	mb := m.st.MemberNamed(name)
	switch {
	case mb == nil || mb.Witness:
		m.refuse(from, r, string(name)+" is not a member of this cluster that runs Postgres")
	case mb.Inc != m.opt.Self && from == m.opt.Self && m.present(m.peers.get(mb.Inc)):
		m.forward(mb.Inc, r)
	case mb.Inc != m.opt.Self || !m.scrub.exists:
		m.refuse(from, r, string(name)+" is not reachable")
	default:
		m.scrub.order.Pass++
		// After the answer, the command watches this node's status for the end of the scrub. So one that shows it
		// running goes first, or the last scrub could pass for this one.
		m.send(from, cluster.Envelope{Status: new(m.Status())})
		m.answer(from, r.ID, done(string(name)+" begins to verify its pages"))
	}
}
