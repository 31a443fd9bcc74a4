// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// rewindSource is the primary, if this node can be rewound to it. For that it must have made a checkpoint on its timeline (8.3.c).
func (m *Machine) rewindSource() *peer {
	if m.st.Phase != cluster.PhasePromoted || m.isPrimary() {
		return nil
	}
	p := m.peer(m.st.Primary())
	if p == nil || !p.linked() || p.status == nil || !p.status.Checkpoint || p.status.Epoch != m.epoch() ||
		p.status.Role != cluster.RoleServing && p.status.Role != cluster.RolePromoting {
		return nil
	}
	return p
}

// cloneSource is the node to clone. A standby that follows the primary closely is better than the primary itself, which has to
// serve clients. If the last clone has failed, it is the primary (PROTOCOL 8.5, 1.11).
func (m *Machine) cloneSource() *peer {
	primary := m.peer(m.st.Primary())
	if m.st.Phase != cluster.PhasePromoted || m.isPrimary() || primary == nil || primary.status == nil {
		return nil
	}
	if m.st.InSets(m.opt.Self) && !m.knowsEnd() {
		return m.rewindSource() // only the primary is sure to have all that this node has acknowledged (PROTOCOL 8.4)
	}
	if m.now < m.node.mayDeleteUntil {
		return m.rewindSource() // a copy of a standby begins at an older checkpoint, and would replay what has filled the disk (PROTOCOL 8.5.a)
	}
	for _, p := range m.peers {
		s := p.status
		if m.node.cloneFailed || p == primary || m.st.Member(p.inc) == nil || !m.present(p) || p.leaving ||
			s.Role != cluster.RoleFollowing || s.Epoch != m.epoch() || !s.Streaming ||
			!s.Known || s.Position.LSN+cluster.SegmentBytes < primary.status.Position.LSN || s.Backlog > cluster.SegmentBytes {
			continue
		}
		return p
	}
	return m.rewindSource()
}

// requestAttach asks the upstream whether this node may attach, often at first and then less often (PROTOCOL 5.5.c).
func (m *Machine) requestAttach() {
	n := &m.node
	p := m.peer(m.st.Primary())
	if n.catchUp != nil {
		p = m.peer(n.catchUp.Donor)
	}
	u := &n.upstream
	every := min(minAttachInterval<<min(max(0, u.attachAttempts-20), 10), maxAttachInterval)
	if u.state == upRequested { // a second question would end the stream that the first one allowed: see TaskCheckAttach
		every = attachTimeout
	}
	if p == nil || !p.linked() || !m.mayAttach() || u.requestedAt != 0 && m.now < u.requestedAt+every {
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

// onAttach is the upstream's side of requestAttach. It refuses at once if it can. Otherwise a task reads the end of WAL first.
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
	case m.deferAttach(p, a):
	case m.electing() && a.Election == m.st.Election.Index && m.node.end.known() && m.fencedEpoch() >= m.st.Election.Epoch:
		m.runTask(Task{Kind: TaskCheckAttach, Limit: 2 * time.Second, Slot: cluster.SlotName(p.inc), Peer: p.inc, Claim: a.Claim, CatchUp: true})
	case a.Epoch != m.epoch() || !m.isPrimary() || m.promise > m.epoch() || m.switchover.phase == switchoverStopping:
		refuse("not the primary of that epoch")
	default:
		t := Task{Kind: TaskCheckAttach, Limit: 2 * time.Second, Slot: cluster.SlotName(p.inc), Peer: p.inc, Claim: a.Claim}
		if !m.pg.ReadWrite {
			m.addStubs(&t)
			t.Fork = m.st.Epoch().Elected.LSN
		}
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
		App: cluster.SyncName(mb.Name, mb.Inc, ep.Epoch),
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
	case !m.isPrimary() || m.promise > ep.Epoch:
		return
	case e.Result.HalfRecord: // in recovery, Postgres would send it on (PROTOCOL 5.5.i)
		m.send(t.Peer, cluster.Envelope{Diverged: &cluster.Diverged{Epoch: ep.Epoch, Retry: true, Why: "not before the promotion"}})
		return
	case m.pg.ReadWrite && !m.node.promotedHere: // this node has not promoted it, as far as it knows yet
		return
	case m.pg.ReadWrite:
		fit, fork = cluster.CheckAttach(m.st.Lineage(), ep.Timeline, e.Result.Flush, claim)
	case e.Result.Flush != 0: // it has just left recovery, by our promotion or by somebody else's: the next look shows which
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

// followPrimary points the upstream file at the primary.
func (m *Machine) followPrimary() {
	n := &m.node
	if m.promise < m.epoch() { // a node that follows an epoch has promised at least that epoch (5.5.b)
		m.promiseTo(m.epoch())
		return
	}
	p := m.peer(m.st.Primary())
	if p == nil || n.upstream.state != upAgreed {
		return
	}
	ok := n.upstream.ok
	m.recordUpstream(p)
	m.runTask(Task{
		Kind: TaskOrder, Limit: 5 * time.Second, Host: n.upstream.host, Port: ok.Port, App: ok.App, Timeline: ok.Timeline,
		Lineage: m.st.Lineage(), Members: m.slotTargets(), Tight: m.space.Tight(), LetGo: m.releaseBallastToFollow(ok.Timeline),
	})
}

// startStandby starts Postgres as a standby. It follows nobody yet, unless it is a new copy and the primary has agreed: a copy
// may need WAL from the primary before it is consistent.
func (m *Machine) startStandby() {
	n := &m.node
	t := Task{Kind: TaskRecovery, Limit: time.Hour, Members: m.slotTargets()}
	if n.copy == copyNew {
		t.Limit = copyTimeout // until it is consistent, it replays all that was written while it was made
	}
	if fit, _ := m.st.FitsState(n.end.pos, 0); n.end.known() && fit == cluster.FitPrefix && !m.electing() {
		t.Timeline, t.Lineage = m.st.Epoch().Timeline, m.st.Lineage()
	}
	if p := m.peer(m.st.Primary()); n.copy == copyNew && n.upstream.state == upAgreed && p != nil && !m.electing() {
		if m.promise < m.epoch() {
			m.promiseTo(m.epoch())
			return
		}
		t.Host, t.Port, t.App = n.upstream.host, n.upstream.ok.Port, n.upstream.ok.App
		m.recordUpstream(p)
	}
	t.Primary = m.isPrimary() && !m.electing()
	if m.isPrimary() && t.Timeline != 0 {
		m.addStubs(&t)
	}
	m.runTask(t)
}

// addStubs makes a task add stubs, so that whoever promotes Postgres, it can only take the epoch's timeline. This happens before any
// other node follows it (PROTOCOL 5.6.b).
func (m *Machine) addStubs(t *Task) {
	if e := m.st.Epoch(); e.Elected.Timeline != 0 {
		t.Timeline, t.Parent = e.Timeline, e.Elected.Timeline
	}
}

// recordUpstream notes that the upstream file names p, or is about to. From now on the end of WAL moves.
func (m *Machine) recordUpstream(p *peer) {
	m.node.end.invalidate()
	m.node.upstream.set(m.epoch(), p.boot, m.now)
	delete(m.lastDone, "watch")
}

// onDetach handles the primary's request to stop following it.
func (m *Machine) onDetach(p *peer, d cluster.Detach) {
	if p.inc == m.st.Primary() && d.Epoch == m.epoch() && m.following() {
		m.node.upstream.fail()
		m.node.end.invalidate()
		m.log(false, "upstream asks to detach", "", d.Why)
	}
}

// checkUpstream gives up the upstream if the primary's address has changed, because another node may have taken the old one. It also does so if replay has waited for WAL for some time and nothing has streamed (PROTOCOL 5.5.c).
func (m *Machine) checkUpstream() {
	n := &m.node
	u := &n.upstream
	p := m.peer(m.st.Primary())
	elsewhere := m.following() && u.state == upSet && p != nil && p.linked() && p.host != u.host
	if m.taskIs(TaskRecovery) && u.attached() != 0 && (elsewhere || u.state == upBroken || !m.following()) {
		m.killPostgres() // the start of a new copy may wait for WAL of that upstream
		return
	}
	if u.attached() == 0 || !m.pg.Running || m.taskIs(TaskOrder) || n.catchUp != nil && m.electing() {
		u.silentAt = 0
		m.finishCatchUp()
		return
	}
	if elsewhere {
		u.fail()
		n.end.invalidate()
		return
	}
	if m.pg.Streaming {
		u.silentAt = 0
		if u.state == upSet && m.now >= u.since+maxSilenceTimeout { // a stream pauses once more where the timeline changes
			u.silentAttempts = 0
		}
		return
	}
	if !m.pg.WantsWAL {
		u.silentAt = 0
		return
	}
	if u.silentAt == 0 {
		u.silentAt = m.now
	}
	patience := max(minSilenceTimeout, 2*n.fenceTook) // to begin anew costs a fence
	if m.now >= u.silentAt+min(patience<<min(u.silentAttempts, 10), maxSilenceTimeout) && u.state == upSet && p != nil && p.linked() {
		u.fail()
		u.silentAttempts++
		u.silentAt = 0
		n.end.invalidate()
	}
}

// rejoin rewinds or clones the data directory, so that it can follow the primary (PROTOCOL 8).
func (m *Machine) rejoin(a cluster.NodeAct) {
	n := &m.node
	p := m.rewindSource()
	if a == cluster.ActClone {
		p = m.cloneSource()
	}
	if p == nil {
		return
	}
	if m.pg.Running {
		m.runTask(Task{Kind: TaskStop, Limit: 30 * time.Second})
		return
	}
	ep := m.st.Epoch()
	t := Task{
		Kind: TaskClone, Limit: copyTimeout, Host: p.host, Port: p.status.Port, System: m.st.System,
		Timeline: ep.Timeline, Lineage: m.st.Lineage(), Floor: m.newFloor(), Keep: a == cluster.ActClone && m.keepsRollbackData(),
		GivenUp: m.now < n.mayDeleteUntil && !m.keepsRollbackData() && m.present(m.rewindSource()) && (n.lossAccepted || !m.mayBeAheadOfPrimary()),
	}
	if a == cluster.ActRewind {
		t.Kind = TaskRewind
	}
	if n.end.known() && !m.outdated() {
		if _, t.Fork = m.st.FitsState(n.end.pos, 0); t.Fork != 0 { // what lies behind it is set aside for people
			t.WentOn, t.Lossy = m.st.WentOn(n.end.pos)
		}
	}
	n.floor = t.Floor // also if the task fails: what it leaves may not show where the WAL has ended
	n.end.invalidate()
	if a == cluster.ActClone {
		m.logInfo("copying the data of " + string(m.st.NameOf(p.inc)))
	}
	m.runTask(t)
}

// newFloor is the floor for the copy that replaces the present data: this incarnation may have acknowledged all WAL that it has
// on the current lineage (PROTOCOL 8.4).
func (m *Machine) newFloor() cluster.Position {
	n := &m.node
	switch {
	case m.knowsEnd():
		return m.raisedFloor(n.end.pos)
	case m.walUnreadable() || m.st.InSets(m.opt.Self): // it had no more than the primary
		return m.raisedFloor(n.primaryEnd)
	}
	return n.floor
}

// knowsEnd reports whether the node has WAL, and knows where it ends.
func (m *Machine) knowsEnd() bool { return m.node.end.known() && m.node.end.pos.Timeline != 0 }

// walUnreadable reports whether the files do not show where the WAL ends, although they should.
func (m *Machine) walUnreadable() bool {
	n := &m.node
	return n.disk == cluster.DiskPresent && n.end.quality == endUnreadable && n.copy != copyNew && !m.pg.Running
}

// walReadAttempts is how often such a WAL is read, within some seconds, before it is taken for lost.
const walReadAttempts = 5

// countWALRead counts consecutive failures to read the WAL, reports them and schedules a retry.
func (m *Machine) countWALRead() {
	n := &m.node
	if !m.walUnreadable() {
		n.failedWALReads = 0
		return
	}
	n.failedWALReads++
	n.taskFailure = "its WAL cannot be read. When there is a primary, the data are copied anew"
	if m.commitsMayBeLost() {
		n.taskFailure = "its WAL cannot be read, and its tables may have commits that the cluster went on without: keep this volume, and give the node an empty one"
	}
	m.backoff()
}

// commitsMayBeLost reports whether acknowledged commits may have been given up since these data last ran.
func (m *Machine) commitsMayBeLost() bool {
	return slices.ContainsFunc(m.st.Epochs, func(e cluster.EpochRecord) bool { return e.Lossy && e.Timeline > m.node.diskTL })
}

// mayBeAheadOfPrimary reports whether these data may have acknowledged commits that the primary lacks. One reason is a primary that has lost the
// end of its WAL in a crash: it learns of that only from a standby that runs (PROTOCOL 8.5.a).
func (m *Machine) mayBeAheadOfPrimary() bool {
	p := m.rewindSource()
	return p == nil || m.commitsMayBeLost() || m.node.end.quality == endForeign || m.newFloor().Compare(p.status.Position) > 0
}

// walLost reports whether the WAL is unreadable for good, so that only a clone helps. The primary has all that was acknowledged (PROTOCOL 8.9).
func (m *Machine) walLost() bool {
	return m.walUnreadable() && m.node.failedWALReads >= walReadAttempts && m.rewindSource() != nil && !m.commitsMayBeLost()
}

// raisedFloor is the floor of a node that had all WAL up to end.
func (m *Machine) raisedFloor(end cluster.Position) cluster.Position {
	if fit, fork := m.st.FitsState(end, 0); fit == cluster.FitDiverged {
		end.LSN = min(end.LSN, fork)
		end.Timeline = m.st.TimelineAt(end.LSN, end.Timeline)
	}
	if floor := m.node.floor; end.Compare(floor) < 0 {
		return floor
	}
	return end
}

// endBeforeForeignTimeline is where the WAL of this node leaves the cluster's timelines for a foreign one. It may have acknowledged what comes
// before. Without a history, all of its WAL counts.
func (m *Machine) endBeforeForeignTimeline(r Result) cluster.Position {
	for _, h := range slices.Backward(r.History) {
		if m.st.Assigned(h.Timeline) {
			return cluster.Position{Timeline: h.Timeline, LSN: h.Switch}
		}
	}
	return r.Position
}

// onCatchUp handles the raft leader's instruction to fetch the missing WAL from a donor (PROTOCOL 5.4.c).
func (m *Machine) onCatchUp(c cluster.CatchUp) {
	if m.electing() && c.Election == m.st.Election.Index && m.fencedEpoch() >= m.st.Election.Epoch {
		m.node.catchUp = &c
		m.node.upstream.withdraw()
		m.node.upstream.attachAttempts, m.node.upstream.requestedAt = 0, 0
		m.requestAttach()
	}
}

// catchUpTimeout is how long a taker streams from its donor before it reports its position.
const catchUpTimeout = 5 * time.Second

// catchingUp reports whether this node streams from a donor in the open election.
func (m *Machine) catchingUp() bool { return m.node.catchUp != nil && m.node.catching && m.electing() }

// startCatchUp begins to stream from the donor. Both nodes are fenced, and no primary lists the name that is used, so nothing is
// acknowledged by it (PROTOCOL 5.4.c).
func (m *Machine) startCatchUp() {
	n := &m.node
	ok := n.upstream.ok
	if n.upstream.state != upAgreed {
		m.requestAttach()
		return
	}
	n.end.invalidate()
	n.upstream.set(m.epoch(), cluster.Boot{}, m.now)
	n.catching = true
	t := Task{Kind: TaskOrder, Limit: 5 * time.Second, Host: n.upstream.host, Port: ok.Port, App: ok.App, Tight: m.space.Tight(), CatchUp: true}
	if own := n.end.pos; n.catchUp.End.Timeline > own.Timeline { // the donor's timeline may begin where this node's WAL ends (5.5.i)
		t.Timeline, t.Lineage = n.catchUp.End.Timeline, cluster.History{{Timeline: own.Timeline, Switch: own.LSN}}
	}
	m.runTask(t)
}

// finishCatchUp ends a catch-up when this node has the donor's last WAL, or after some time. The fence reads the new position.
func (m *Machine) finishCatchUp() {
	n := &m.node
	if n.catchUp == nil || n.upstream.attached() == 0 || !m.electing() || m.taskIs(TaskOrder) || m.task != nil {
		return
	}
	if m.pg.Position.LSN >= n.catchUp.End.LSN || m.now > n.upstream.since+catchUpTimeout {
		n.catchUp, n.catching = nil, false
		m.runTask(Task{Kind: TaskFence, Limit: 5 * time.Second})
	}
}
