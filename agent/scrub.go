// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// ScrubOrder is what the shell's scrubber is to do, until the next order (PROTOCOL 24.3). None comes before a ScrubSeen.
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
	Unlogged   bool   // the data has unlogged relations; only known while it is damaged
}

func (ScrubSeen) event() {}

const (
	cleanFor              = time.Hour // how long a scrub counts for a repair
	maxCheckpointInterval = time.Hour // for a standby that does not replay them
)

// scrubState is the agent's side of the scrubber.
type scrubState struct {
	exists      bool
	seen        ScrubSeen
	order, sent ScrubOrder

	forPeer bool          // the last scrub was ordered after a peer had reported damage
	endedAt time.Duration // when that one ended; zero: it has not

	checkpointAt, checkpointEvery time.Duration
}

func (s *scrubState) damaged() bool { return len(s.seen.Damage) > 0 }

// report counts a scrub as running from the moment when it is ordered.
func (s *scrubState) report() cluster.Scrub {
	r := s.seen.Scrub
	if s.exists && s.seen.Pass != s.order.Pass {
		r.Running, r.Progress, r.Failure = true, "", ""
	}
	return r
}

// cloneBegins orders the scrub of the copy now, so that it is due even if PID 1 dies during the swap (PROTOCOL 24.6).
func (s *scrubState) cloneBegins() {
	s.order.Pass++
	s.forPeer, s.endedAt = false, 0
}

func (s *scrubState) cloned(repair bool) {
	s.cloneBegins()
	s.order.Copy++
	s.order.Repair, s.seen.Scrub = repair, cluster.Scrub{}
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
	wanted := m.anyMember(func(p *peer) bool { return m.present(p) && p.status.Repair.Wanted })
	switch r := s.report(); {
	case s.damaged() || !m.anyMember(func(p *peer) bool { return p.status.Damaged() }):
		s.forPeer, s.endedAt = false, 0
	case !s.forPeer, wanted && s.endedAt != 0 && m.now >= s.endedAt+cleanFor:
		s.forPeer, s.endedAt = true, 0
		s.order.Pass++
	case s.endedAt == 0 && !r.Running && r.Failure == "":
		s.endedAt = m.now
	}
	up := m.pg.Running && (m.node.serving || (m.following() && !m.node.copying()))
	s.order.Run = up && m.tasks.foreground == nil && !m.electing() && !m.yields() && !m.suspended() && !m.stop.begun
	s.order.Urgent = wanted && s.forPeer && s.endedAt == 0
	if s.order != s.sent {
		s.sent = s.order
		m.emit(s.order)
	}
	m.checkpointForSuspects()
}

func (m *Machine) anyMember(is func(*peer) bool) bool {
	return slices.ContainsFunc(m.peers, func(p *peer) bool { return is(p) && m.st.Member(p.inc) != nil })
}

// clean reports whether a repair may rely on this node's data (PROTOCOL 24.5).
func (m *Machine) clean() bool {
	s := &m.scrub
	return s.endedAt != 0 && m.now < s.endedAt+cleanFor && !s.damaged() && !s.seen.Suspects
}

// checkpointForSuspects writes the checkpoint without which a standby can make no restartpoint (PROTOCOL 24.2).
func (m *Machine) checkpointForSuspects() {
	s := &m.scrub
	switch {
	case !m.node.serving || !m.anyMember(func(p *peer) bool { return p.status != nil && p.status.Scrub.Suspects && p.linked() }):
		s.checkpointEvery = 0
	case s.order.Run && !m.tasks.inBackground(TaskReclaimWAL) && m.dueSince(&s.checkpointAt, s.checkpointEvery):
		s.checkpointEvery = min(2*max(s.checkpointEvery, time.Second), maxCheckpointInterval)
		m.runTask(Task{Kind: TaskReclaimWAL, Limit: 10 * time.Minute})
	}
}

// handleVerify has one node begin a scrub.
func (m *Machine) handleVerify(from cluster.Incarnation, r cluster.Request) {
	name := cmp.Or(r.Target, m.opt.Name)
	switch mb := m.st.MemberNamed(name); {
	case mb == nil || mb.Witness:
		m.refuse(from, r, string(name)+" is not a member of this cluster that runs Postgres")
	case mb.Inc != m.opt.Self && from == m.opt.Self && m.present(m.peers.get(mb.Inc)):
		m.forward(mb.Inc, r)
	case mb.Inc != m.opt.Self || !m.scrub.exists:
		m.refuse(from, r, string(name)+" is not reachable")
	default:
		m.scrub.order.Pass++
		m.send(from, cluster.Envelope{Status: new(m.Status())}) // before the answer: the last scrub must not pass for this one
		m.answer(from, r.ID, done(string(name)+" begins to verify its pages"))
	}
}
