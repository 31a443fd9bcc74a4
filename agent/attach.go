// SPDX-License-Identifier: Apache-2.0

package agent

// Postgres counts the acknowledgements of any standby with the right name, even of one whose WAL has diverged and which
// therefore lacks the commits. So a standby may stream only after its upstream has checked that the standby's WAL is a
// prefix of its own (PROTOCOL 5.5.c). The upstream is the primary, or the donor of a catch-up (catchup.go).
//
//  1. The standby, whose WAL stands still, sends Attach with the end of its WAL: the claim.
//  2. The upstream ends any older WAL sender of that standby, and reads its own end of WAL, in a TaskCheckAttach.
//  3. It compares the two. It answers AttachOK, with the name to stream under, or Diverged, or not at all.
//  4. After AttachOK the standby points its upstream file there (upstream.go). After Diverged it asks again if the
//     answer says so, and otherwise needs a rewind or clone (rejoin.go).
//
// The standby repeats its request until it has an answer, so the upstream may drop any that it cannot judge yet.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	quickAttachAttempts = 20                     // after these, each request doubles the interval
	minAttachInterval   = 6 * time.Millisecond   // between the first attach requests
	maxAttachInterval   = 500 * time.Millisecond // between later ones
	attachTimeout       = 400 * time.Millisecond // a later answer counts as lost

	attachCheckTimeout = 2 * time.Second
)

// mayAttach reports whether the end of WAL is known well enough to ask an upstream for what follows. A rewound or cloned
// directory that has not run yet may ask before it is consistent, because it may need the upstream's WAL for that.
func (m *Machine) mayAttach() bool {
	n := &m.node
	isFreshCopy := n.end.quality == endClaimed && n.copy == copyNew && !m.pg.Running
	return n.end.known() || isFreshCopy
}

// requestAttach asks the upstream whether this node may attach, if a request is due.
func (m *Machine) requestAttach() {
	n := &m.node
	request := cluster.Attach{Epoch: m.epoch(), Claim: n.end.pos}
	p := m.peers.get(m.st.Primary())
	if n.catchUp != nil {
		request.Election = n.catchUp.Election
		p = m.peers.get(n.catchUp.Donor)
	}
	if p == nil || !p.linked() || !m.mayAttach() {
		return
	}
	u := &n.upstream
	if u.requestedAt != 0 && m.now < u.requestedAt+attachInterval(u, p) {
		return
	}
	u.state = upRequested
	u.requestedAt = m.now
	u.attachAttempts++
	m.send(p.inc, cluster.Envelope{Attach: &request})
}

// attachInterval is the time between two requests to p. After a refusal it is short at first, since a new primary is
// usually ready within milliseconds. An unanswered request gets much longer, because of this race:
//
//  1. The standby asks a second time.
//  2. The answer to the first request arrives, and it begins to stream.
//  3. The upstream checks the second request, and so ends that stream.
func attachInterval(u *upstream, p *peer) time.Duration {
	if u.state == upRequested {
		return attachTimeout + 2*p.roundTrip()
	}
	doublings := min(max(0, u.attachAttempts-quickAttachAttempts), 10)
	return min(minAttachInterval<<doublings, maxAttachInterval)
}

// onAttach is the upstream's side of requestAttach. It refuses at once if it can. Otherwise it starts the check.
func (m *Machine) onAttach(p *peer, a cluster.Attach) {
	mb := m.st.Member(p.inc)
	forCatchUp := m.electing() && a.Election == m.st.Election.Index
	switch {
	// The peer's present start must be registered. A member is quarantined if its volume was copied or rolled back.
	case mb == nil || mb.Boot != p.boot || mb.Quarantined:
		m.refuseAttachForNow(p.inc, "not a member in good standing")
		return
	case !m.pg.Running:
		if forCatchUp {
			m.node.donor = true // the node table then starts Postgres
		}
		m.refuseAttachForNow(p.inc, "postgres is not running")
		return
	// The lease has lapsed, so the processes of Postgres are frozen.
	case m.suspended():
		m.refuseAttachForNow(p.inc, "postgres is suspended")
		return
	case m.attachMustWait(p, a):
		m.deferAttach(p, a)
		return
	}

	t := Task{Kind: TaskCheckAttach, Slot: cluster.SlotName(p.inc), Peer: p.inc, Claim: a.Claim}
	// A donor's WAL must stand still: it is fenced, which means that it receives no more from the old primary.
	mayDonate := forCatchUp && m.node.end.known() && m.fencedEpoch() >= m.st.Election.Epoch
	switch {
	case mayDonate:
		t.CatchUp = true
	case a.Epoch != m.epoch() || !m.holdsEpoch() || m.handover.phase == handoverStopping:
		m.refuseAttachForNow(p.inc, "not the primary of that epoch")
		return
	case !m.pg.ReadWrite: // standbys attach before the promotion, whose timeline the stubs fix in advance
		m.addStubs(&t)
		t.Fork = m.st.Epoch().Elected.LSN
	case m.node.promotedHere && p.distant(): // with the history files in the answer, it saves round trips
		t.HistoriesTo = m.st.Epoch().Timeline
	}
	m.checkAttach(t)
}

// holdsEpoch reports whether this node is the primary, and has not durably promised a later epoch.
func (m *Machine) holdsEpoch() bool { return m.isPrimary() && m.promise.durable <= m.epoch() }

// refuseAttachForNow has a standby ask again. That says nothing about its WAL.
func (m *Machine) refuseAttachForNow(to cluster.Incarnation, why string) {
	m.refuseAttach(to, cluster.Diverged{Retry: true, Why: why})
}

// refuseAttach sends a refusal for the present epoch.
func (m *Machine) refuseAttach(to cluster.Incarnation, d cluster.Diverged) {
	d.Epoch = m.epoch()
	m.send(to, cluster.Envelope{Diverged: &d})
}

// checkAttach starts the check of a request, unless the same one is being checked, or that peer's checks keep failing.
// A standby repeats its request until it has an answer, and on a slow machine the checks would pile up.
func (m *Machine) checkAttach(t Task) {
	isSameCheck := func(r *runningTask) bool {
		samePeer := r.Kind == t.Kind && r.Peer == t.Peer && r.Epoch == m.epoch()
		sameQuestion := r.Claim == t.Claim && r.CatchUp == t.CatchUp && r.Fork == t.Fork
		return samePeer && sameQuestion
	}
	if slices.ContainsFunc(m.tasks.background, isSameCheck) || m.retryOf(t.Kind, t.Peer).waits(m.now, maxUrgentDelay) {
		return
	}
	t.Limit = attachCheckTimeout
	m.runTask(t)
}

// onAttachChecked answers an attach request. It goes by an end of WAL that was read after the request arrived: by an
// older one, a standby that has streamed since could seem to be ahead of its primary.
func (m *Machine) onAttachChecked(t *runningTask, e Done) {
	mb := m.st.Member(t.Peer)
	if mb == nil || e.Err != nil || t.Epoch != m.epoch() {
		return
	}
	var fit cluster.Fit
	var fork cluster.LSN
	switch {
	case t.CatchUp:
		if !m.electing() {
			return
		}
		fit, fork = m.st.FitsTimeline(m.node.end.pos, t.Claim) // both nodes are fenced, so neither end has moved
	case !m.holdsEpoch():
		return
	case e.Result.HalfRecord:
		// An incomplete record follows the elected position. In recovery, Postgres would stream it (PROTOCOL 5.5.i).
		m.refuseAttachForNow(t.Peer, "not before the promotion")
		return
	default:
		end, known := m.endOfHistory(e.Result.Flush)
		if !known {
			return
		}
		fit, fork = cluster.CheckAttach(m.st.Lineage(), m.st.Epoch().Timeline, end, t.Claim)
	}
	switch fit {
	case cluster.FitPrefix:
		m.acceptAttach(t, mb, &e.Result)
	case cluster.FitDiverged:
		m.refuseAttach(t.Peer, cluster.Diverged{Fork: fork, Why: "diverged at " + fork.String()})
	case cluster.FitAhead:
		m.onStandbyAhead(mb, t.Claim, fork)
	}
}

// endOfHistory is the LSN up to which a standby may have this primary's WAL. flush is what the check has read, which is
// zero in recovery. The end is not known around the promotion, while the check and the machine disagree about it.
func (m *Machine) endOfHistory(flush cluster.LSN) (end cluster.LSN, known bool) {
	switch {
	case m.pg.ReadWrite && !m.node.promotedHere: // this node has not promoted it, as far as it knows yet
		return 0, false
	case m.pg.ReadWrite:
		return flush, true
	case flush != 0: // it has just left recovery, by our promotion or by somebody else's: the next poll shows which
		return 0, false
	}
	return m.st.Epoch().Elected.LSN, true
}

// acceptAttach answers a standby whose WAL is a prefix of this node's. It may follow, unless the WAL that it needs next
// has been removed here.
func (m *Machine) acceptAttach(t *runningTask, mb *cluster.Member, r *Result) {
	walRemoved := t.Claim.LSN < r.Oldest.LSN || t.Claim.Timeline < r.Oldest.Timeline
	if walRemoved && !t.CatchUp {
		why := "wal is kept from " + r.Oldest.String() + " on: nothing leads there from " + t.Claim.String()
		m.refuseAttach(t.Peer, cluster.Diverged{Gone: true, Why: why})
		return
	}
	ok := &cluster.AttachOK{
		Epoch:     m.epoch(),
		Timeline:  m.st.Epoch().Timeline,
		Port:      m.opt.Port,
		App:       cluster.SyncName(mb.Name, mb.Inc, m.epoch()),
		Histories: r.Histories,
	}
	if t.CatchUp {
		ok.Election = m.st.Election.Index
		ok.App = cluster.ClonePrefix + string(mb.Name) // no primary lists this name, so it acknowledges nothing
	}
	m.send(t.Peer, cluster.Envelope{AttachOK: ok})
}

// onStandbyAhead handles a standby that has more of the present timeline than this node, whose WAL ends at end. On a
// running primary, that proves that it has lost WAL which it had flushed.
func (m *Machine) onStandbyAhead(mb *cluster.Member, claim cluster.Position, end cluster.LSN) {
	if !m.isPrimary() || !m.pg.ReadWrite {
		return
	}
	name := string(mb.Name)
	m.log(true, "a standby is ahead of this primary: it lost wal that it had flushed", "", name+" at "+claim.String())
	if m.st.InSets(mb.Inc) {
		// That WAL may hold acknowledged commits. The primary resigns, so that the standby can win (PROTOCOL 5.5.d).
		m.node.down = &cluster.PgDown{Epoch: m.epoch(), Why: "lost wal that " + name + " has", Cause: cluster.CausePgDown}
		return
	}
	// It cannot be elected, and it must not stream: its WAL has other bytes where this primary will write (PROTOCOL 11.1).
	why := "ahead of the primary, whose wal ends at " + end.String() + ": it lost wal that it had flushed"
	m.refuseAttach(mb.Inc, cluster.Diverged{Fork: end, Gone: true, Why: why})
}

// onAttachOK accepts the upstream's consent, if this node still wants to follow that upstream.
func (m *Machine) onAttachOK(p *peer, a cluster.AttachOK) {
	n := &m.node
	if a.Epoch != m.epoch() || !m.mayAttach() || p.host == "" {
		return
	}
	fromDonor := n.catchUp != nil && p.inc == n.catchUp.Donor && a.Election == n.catchUp.Election
	fromPrimary := p.inc == m.st.Primary() && !m.electing() && !m.isPrimary()
	if fromDonor || fromPrimary {
		n.upstream.agree(a, p.host)
		n.diverged = false
	}
}

// onAttachRefused handles a refusal. One that asks for a retry implies nothing about this node's WAL. Any other from the
// primary leads to a rewind or clone.
func (m *Machine) onAttachRefused(p *peer, d cluster.Diverged) {
	n := &m.node
	isCurrent := d.Epoch == m.epoch()
	if n.upstream.state == upRequested && (isCurrent || d.Retry) {
		n.upstream.state = upParked // the request is answered, so the next one need not wait for its timeout
	}
	isVerdict := p.inc == m.st.Primary() && isCurrent && !d.Retry
	if !isVerdict || !m.mayAttach() {
		return
	}
	n.diverged = !d.Gone
	n.walGone = d.Gone
	m.log(!n.loggedRefusal, "diverged", "", d.Why) // it asks again until it is rewound or cloned: one warning is enough
	n.loggedRefusal = true
}
