// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	minAttachInterval = 6 * time.Millisecond   // between the first attach requests
	maxAttachInterval = 500 * time.Millisecond // between later ones
	attachTimeout     = 400 * time.Millisecond // a later answer counts as lost

	attachCheckTimeout = 2 * time.Second
)

// mayAttach reports whether the end of WAL is known well enough to ask an upstream for what follows. A new clone that
// has not run yet may also ask with a claimed one.
func (m *Machine) mayAttach() bool {
	n := &m.node
	return n.end.known() || (n.end.quality == endClaimed && n.copy == copyNew && !m.pg.Running)
}

// requestAttach asks the upstream whether this node may attach, often at first and then less often (PROTOCOL 5.5.c).
func (m *Machine) requestAttach() {
	n := &m.node
	p := m.peers.get(m.st.Primary())
	if n.catchUp != nil {
		p = m.peers.get(n.catchUp.Donor)
	}
	if p == nil || !p.linked() || !m.mayAttach() {
		return
	}
	u := &n.upstream
	every := min(minAttachInterval<<min(max(0, u.attachAttempts-20), 10), maxAttachInterval)
	if u.state == upRequested { // a second request would end the stream that the first one allowed: see TaskCheckAttach
		every = attachTimeout + 2*p.roundTrip()
	}
	if u.requestedAt != 0 && m.now < u.requestedAt+every {
		return
	}
	u.state, u.requestedAt = upRequested, m.now
	u.attachAttempts++
	a := cluster.Attach{Epoch: m.epoch(), Claim: n.end.pos}
	if n.catchUp != nil {
		a.Election = n.catchUp.Election
	}
	m.send(p.inc, cluster.Envelope{Attach: &a})
}

// onAttach is the upstream's side of requestAttach. It refuses at once if it can. Otherwise a task reads the end of WAL
// first.
func (m *Machine) onAttach(p *peer, a cluster.Attach) {
	mb := m.st.Member(p.inc)
	refuse := func(why string) {
		m.send(p.inc, cluster.Envelope{Diverged: &cluster.Diverged{Epoch: m.epoch(), Retry: true, Why: why}})
	}
	switch {
	case mb == nil || mb.Boot != p.boot || mb.Quarantined:
		refuse("not a member in good standing")
	case !m.pg.Running:
		if m.electing() && a.Election == m.st.Election.Index {
			m.node.donor = true
		}
		refuse("postgres is not running")
	case m.suspended():
		refuse("postgres is suspended")
	case m.deferAttach(p, a):
	case m.electing() && a.Election == m.st.Election.Index && m.node.end.known() && m.fencedEpoch() >= m.st.Election.Epoch:
		m.checkAttach(Task{Kind: TaskCheckAttach, Slot: cluster.SlotName(p.inc), Peer: p.inc, Claim: a.Claim, CatchUp: true})
	case a.Epoch != m.epoch() || !m.isPrimary() || m.promise.durable > m.epoch() || m.handover.phase == handoverStopping:
		refuse("not the primary of that epoch")
	default:
		t := Task{Kind: TaskCheckAttach, Slot: cluster.SlotName(p.inc), Peer: p.inc, Claim: a.Claim}
		if !m.pg.ReadWrite {
			m.addStubs(&t)
			t.Fork = m.st.Epoch().Elected.LSN
		} else if m.node.promotedHere && p.distant() {
			t.HistoriesTo = m.st.Epoch().Timeline
		}
		m.checkAttach(t)
	}
}

// checkAttach starts the check of a request, unless the same one is being checked, or that peer's checks keep failing.
// A standby repeats its request until it has an answer, and on a slow machine the checks would pile up.
func (m *Machine) checkAttach(t Task) {
	retry := m.retryOf(t.Kind, t.Peer)
	running := slices.ContainsFunc(m.tasks.background, func(r *runningTask) bool {
		return r.Kind == t.Kind && r.Peer == t.Peer && r.Claim == t.Claim && r.CatchUp == t.CatchUp && r.Fork == t.Fork && r.Epoch == m.epoch()
	})
	if !running && !retry.waits(m.now, maxUrgentDelay) {
		t.Limit = attachCheckTimeout
		m.runTask(t)
	}
}

// onAttachChecked answers an attach request, by an end of WAL that was read after the request arrived.
func (m *Machine) onAttachChecked(t *runningTask, e Done) {
	mb := m.st.Member(t.Peer)
	if mb == nil || e.Err != nil || t.Epoch != m.epoch() {
		return
	}
	claim, ep := t.Claim, m.st.Epoch()
	ok := &cluster.AttachOK{
		Epoch: ep.Epoch, Timeline: ep.Timeline, Port: m.opt.Port,
		App: cluster.SyncName(mb.Name, mb.Inc, ep.Epoch), Histories: e.Result.Histories,
	}
	var fit cluster.Fit
	var fork cluster.LSN
	switch {
	case t.CatchUp: // both nodes are fenced
		if !m.electing() {
			return
		}
		fit, fork = m.st.FitsTimeline(m.node.end.pos, claim)
		ok.Election, ok.App = m.st.Election.Index, cluster.ClonePrefix+string(mb.Name)
	case !m.isPrimary() || m.promise.durable > ep.Epoch:
		return
	case e.Result.HalfRecord: // in recovery, Postgres would stream it to the standby (PROTOCOL 5.5.i)
		m.send(t.Peer, cluster.Envelope{Diverged: &cluster.Diverged{Epoch: ep.Epoch, Retry: true, Why: "not before the promotion"}})
		return
	case m.pg.ReadWrite && !m.node.promotedHere: // this node has not promoted it, as far as it knows yet
		return
	case m.pg.ReadWrite:
		fit, fork = cluster.CheckAttach(m.st.Lineage(), ep.Timeline, e.Result.Flush, claim)
	case e.Result.Flush != 0: // it has just left recovery, by our promotion or by somebody else's: the next poll shows which
		return
	default:
		fit, fork = cluster.CheckAttach(m.st.Lineage(), ep.Timeline, ep.Elected.LSN, claim)
	}
	switch fit {
	case cluster.FitPrefix:
		if old := e.Result.Oldest; !t.CatchUp && (claim.LSN < old.LSN || claim.Timeline < old.Timeline) {
			m.send(t.Peer, cluster.Envelope{Diverged: &cluster.Diverged{
				Epoch: ep.Epoch, Gone: true, Why: "wal is kept from " + old.String() + " on: nothing leads there from " + claim.String(),
			}})
			return
		}
		m.send(t.Peer, cluster.Envelope{AttachOK: ok})
	case cluster.FitDiverged:
		m.send(t.Peer, cluster.Envelope{Diverged: &cluster.Diverged{Epoch: ep.Epoch, Fork: fork, Why: "diverged at " + fork.String()}})
	case cluster.FitAhead:
		if !m.isPrimary() || !m.pg.ReadWrite {
			return
		}
		m.log(true, "a standby is ahead of this primary: it lost wal that it had flushed", "", string(mb.Name)+" at "+claim.String())
		if m.st.InSets(t.Peer) { // 5.5.d
			m.node.down = &cluster.PgDown{Epoch: ep.Epoch, Why: "lost wal that " + string(mb.Name) + " has", Cause: cluster.CausePgDown}
			return
		}
		// It cannot be elected, and it must not stream: its WAL has other bytes where this primary will write (11.1).
		why := "ahead of the primary, whose wal ends at " + fork.String() + ": it lost wal that it had flushed"
		m.send(t.Peer, cluster.Envelope{Diverged: &cluster.Diverged{Epoch: ep.Epoch, Fork: fork, Gone: true, Why: why}})
	}
}

// onAttachOK accepts the upstream's consent, if it matches the current request.
func (m *Machine) onAttachOK(p *peer, a cluster.AttachOK) {
	n := &m.node
	if a.Epoch != m.epoch() || !m.mayAttach() || p.host == "" {
		return
	}
	switch {
	case n.catchUp != nil && p.inc == n.catchUp.Donor && a.Election == n.catchUp.Election:
	case p.inc == m.st.Primary() && !m.electing() && !m.isPrimary():
	default:
		return
	}
	n.upstream.agree(a, p.host)
	n.diverged = false
}

// onAttachRefused handles a refusal. One that asks for a retry implies nothing about this node's WAL.
func (m *Machine) onAttachRefused(p *peer, d cluster.Diverged) {
	if u := &m.node.upstream; u.state == upRequested && (d.Epoch == m.epoch() || d.Retry) {
		u.state = upParked
	}
	if p.inc == m.st.Primary() && d.Epoch == m.epoch() && !d.Retry && m.mayAttach() {
		m.node.diverged, m.node.walGone = !d.Gone, d.Gone
		m.log(!m.node.loggedRefusal, "diverged", "", d.Why) // it asks again until it is rewound or cloned: one warning is enough
		m.node.loggedRefusal = true
	}
}
