// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// peer is what this node knows about another one.
type peer struct {
	inc       cluster.Incarnation
	name      cluster.NodeName
	boot      cluster.Boot
	host      string        // the address at which it was reached
	level     int           // of its program
	out, in   bool          // the link that this node dialled, or the peer, is up
	changedAt time.Duration // when linked changed last

	status           *cluster.Status
	statusAt         time.Duration
	reportedEvidence *cluster.Evidence // of the primary's death, seen by this peer
	ownEvidence      *cluster.Evidence // of this peer's own death, seen by this node
	evidenceAt       time.Duration
	join             *cluster.Member // it asks to be added
	leaving          bool            // it begins a planned stop
	leftAsPrimary    bool            // and was the primary then
}

func (p *peer) linked() bool { return p.out && p.in }

// present reports whether a peer is linked and has sent its status lately.
func (m *Machine) present(p *peer) bool {
	return p != nil && p.linked() && p.status != nil && m.now-p.statusAt <= cluster.StatusFresh
}

// otherServes reports whether another node serves as the primary of this epoch.
func (m *Machine) otherServes() bool {
	p := m.peer(m.st.Primary())
	return p != nil && p.status != nil && p.status.Serving && p.status.Epoch == m.epoch()
}

func (m *Machine) peer(inc cluster.Incarnation) *peer {
	i, ok := slices.BinarySearchFunc(m.peers, inc, func(p *peer, i cluster.Incarnation) int { return cmp.Compare(p.inc, i) })
	if !ok {
		return nil
	}
	return m.peers[i]
}

func (m *Machine) addPeer(inc cluster.Incarnation) *peer {
	i, ok := slices.BinarySearchFunc(m.peers, inc, func(p *peer, i cluster.Incarnation) int { return cmp.Compare(p.inc, i) })
	if ok {
		return m.peers[i]
	}
	p := &peer{inc: inc, changedAt: m.now}
	m.peers = slices.Insert(m.peers, i, p)
	return p
}

func (m *Machine) onLinkUp(e LinkUp) {
	if e.Inc == m.opt.Self || e.Inc == 0 {
		return
	}
	p := m.addPeer(e.Inc)
	was := p.linked()
	if p.boot != e.Boot { // its PID 1 has started again: what was known about it has no value any more
		m.onUpstreamRestarted(p, e.Boot)
		*p = peer{inc: e.Inc, changedAt: m.now, ownEvidence: p.ownEvidence, evidenceAt: p.evidenceAt, host: p.host}
	}
	p.boot, p.name, p.level = e.Boot, e.Name, e.Level
	if e.Out {
		p.out, p.host = true, e.Host
	} else {
		p.in = true
	}
	if p.linked() {
		m.logInfo(m.story.Back(p.name)...)
	}
	if p.linked() != was {
		p.changedAt = m.now
		m.statusAt = 0
	}
}

// onUpstreamRestarted gives up the upstream when its PID 1 has restarted: the new boot has not agreed to the attach (PROTOCOL 5.5.c).
func (m *Machine) onUpstreamRestarted(p *peer, b cluster.Boot) {
	if m.st != nil && m.following() && m.st.Primary() == p.inc && m.node.upstream.boot != b {
		m.node.upstream.fail()
		m.node.end.invalidate()
	}
}

func (m *Machine) onLinkDown(e LinkDown) {
	p := m.peer(e.Inc)
	if p == nil || p.boot != e.Boot {
		return
	}
	was := p.linked()
	if e.Out {
		p.out = false
	} else {
		p.in = false
	}
	if was {
		p.changedAt = m.now
	}
	if e.Evidence == nil || m.st == nil {
		if how := " is out of reach"; !p.out && !p.in {
			if p.leaving {
				how = " has stopped"
				m.failForwarded(p)
			}
			m.logInfo(m.story.Gone(p.name, how)...)
		}
		return
	}
	ev := *e.Evidence
	p.ownEvidence, p.evidenceAt = &ev, m.now
	p.out, p.in = false, false
	m.logInfo(m.story.Gone(p.name, "'s container died")...)
	m.failForwarded(p)
	for _, q := range m.peers {
		m.send(q.inc, cluster.Envelope{Evidence: &ev})
	}
	m.statusAt = 0
	if m.raftLeader == p.inc { // PROTOCOL 6.6
		m.emit(ForgetLeader{Campaign: m.lowestAlive()})
	}
}

// lowestAlive reports whether this node has the lowest id of the voters that are linked.
func (m *Machine) lowestAlive() bool {
	for _, p := range m.peers {
		if p.inc < m.opt.Self && p.linked() && m.st.IsVoter(p.inc) {
			return false
		}
	}
	return m.st.IsVoter(m.opt.Self)
}

// dropEvidence forgets evidence about another boot of the primary than the registered one (PROTOCOL 6.4).
func (m *Machine) dropEvidence(inc cluster.Incarnation, b cluster.Boot) {
	if p := m.peer(inc); p != nil && p.ownEvidence != nil && p.ownEvidence.Boot != b {
		p.ownEvidence = nil
	}
}

// evidence is what this node itself has seen of the present primary's death.
func (m *Machine) evidence() *cluster.Evidence {
	if p := m.peer(m.st.Primary()); p != nil {
		return p.ownEvidence
	}
	return nil
}

func (m *Machine) onReceived(e Received) {
	p := m.addPeer(e.From)
	if p.boot != (cluster.Boot{}) && p.boot != e.Boot {
		return // it comes from another boot than the link
	}
	if !p.in && p.boot == e.Boot {
		// It comes on a link that the peer dialled. After a silence, the end of the old link may be reported after the beginning of
		// the new one. Without this line the peer would count as unlinked for ever.
		p.in = true
		if p.linked() {
			p.changedAt = m.now
		}
	}
	env := e.Env
	if env.Join != nil {
		j := env.Join.Member
		p.join = &j
	}
	if m.st == nil {
		return
	}
	switch {
	case env.Renew != nil:
		m.onRenew(p, *env.Renew)
	case env.Grant != nil:
		m.lease.Granted(p.inc, *env.Grant)
	case env.Refuse != nil:
		// that node has promised a newer epoch, of which the log will tell
	case env.Status != nil:
		m.onStatus(p, *env.Status)
	case env.Evidence != nil:
		ev := *env.Evidence
		p.reportedEvidence = &ev
	case env.PgDown != nil:
		if p.inc == m.st.Primary() && env.PgDown.Epoch == m.epoch() {
			d := *env.PgDown
			m.leader.recordPrimaryDown(&d)
		}
	case env.Report != nil:
		m.onReport(p, *env.Report)
	case env.CatchUp != nil:
		m.onCatchUp(*env.CatchUp)
	case env.Upgrade != nil:
		m.onUpgradeOrder(*env.Upgrade)
	case env.Proposed != nil:
		m.onElectionProposed(*env.Proposed)
	case env.Attach != nil:
		m.onAttach(p, *env.Attach)
	case env.AttachOK != nil:
		m.onAttachOK(p, *env.AttachOK)
	case env.Diverged != nil:
		m.onAttachRefused(p, *env.Diverged)
	case env.Detach != nil:
		m.onDetach(p, *env.Detach)
	case env.Flushed != nil:
		m.onFlushed(p, *env.Flushed)
	case env.Leaving != nil:
		p.leaving, p.leftAsPrimary = true, env.Leaving.Primary
	case env.Request != nil:
		m.handleRequest(p.inc, *env.Request)
	case env.Response != nil:
		m.onResponse(p.inc, *env.Response)
	}
}

func (m *Machine) onStatus(p *peer, s cluster.Status) {
	was := p.status != nil && p.status.Serving
	p.status, p.statusAt = &s, m.now
	p.leaving = s.Leaving
	if s.Evidence != nil {
		p.reportedEvidence = s.Evidence
	}
	if p.inc == m.st.Primary() && s.Epoch == m.epoch() && s.Position.Compare(m.node.primaryEnd) > 0 {
		m.node.primaryEnd = s.Position
	}
	if s.Serving && p.inc == m.st.Primary() {
		m.leader.recordServing(m.now, was)
	}
	if s.Serving && s.Epoch == m.epoch() && p.inc == m.st.Primary() {
		m.cancelBackground(TaskWatchFlush) // a primary that serves does not wait for flushes any more
	}
}

// sendStatus sends this node's status to its peers, every 100 ms and at once after an important change. While the node is idle a status may wait to be batched with other messages, and only the raft leader gets each one: the others get enough to satisfy StatusFresh.
func (m *Machine) sendStatus() {
	news := m.statusAt == 0
	if !news && m.now < m.statusAt+statusInterval-statusSlack {
		return
	}
	m.statusAt = m.now
	calm := m.Calm() && !m.st.Async() && m.now < m.grants.Last+cluster.RenewEvery(m.st.Lease())*3/2
	rest := calm && m.restful && !news
	all := !rest || m.raftLeader == 0 || m.now >= m.toldAllAt+idleStatusInterval-statusSlack
	if all {
		m.toldAllAt = m.now
	}
	m.restful = calm
	s := m.Status()
	for _, p := range m.peers {
		if p.out && (all || p.inc == m.raftLeader) {
			m.emit(Send{To: p.inc, Env: cluster.Envelope{Status: &s}, Later: rest})
		}
	}
	if m.st.Member(m.opt.Self) == nil && m.removalReason() == "" {
		m.askToJoin()
	}
}

// askToJoin asks to be added to the cluster. A node that is not a member does so, even if it has no state yet (PROTOCOL 9.5).
func (m *Machine) askToJoin() {
	if !m.due("join", statusInterval) {
		return
	}
	j := cluster.Join{Member: m.member()}
	for _, p := range m.peers {
		if p.out && (!m.opt.Learner || p.level >= cluster.LevelLearner) { // an older version would make a learner a voter
			m.send(p.inc, cluster.Envelope{Join: &j})
		}
	}
}

func (m *Machine) member() cluster.Member {
	return cluster.Member{Inc: m.opt.Self, Name: m.opt.Name, Witness: m.opt.Witness, Learner: m.opt.Learner, Priority: m.opt.Priority, Boot: m.opt.Boot, Program: m.opt.Program}
}

// Status is what this node reports to its peers.
func (m *Machine) Status() cluster.Status {
	s := cluster.Status{
		Role: m.role(), Epoch: m.epoch(), Promise: m.promise, Position: m.node.end.pos, Known: m.node.end.known(),
		Streaming: m.pg.Streaming, GrantAgeMS: -1, Backlog: m.pg.Backlog, ReplayLSN: m.pg.Replay,
		Serving: m.node.serving, Checkpoint: m.node.hasCheckpoint, Task: m.currentActivity(), TaskNote: m.taskProgress(),
		Trouble: cmp.Or(m.node.trouble, m.opt.Trouble), Said: m.node.initFailed, Leaving: m.stop.begun, RaftMatch: m.applied, Port: m.opt.Port,
		LeaseMS: m.opt.LeaseMS, DiskFree: m.space.Free, Ballast: m.space.Ballast, Room: m.space.pressure, Kept: m.node.retainedWAL,
		Image: m.pg.Image, Data: m.pg.Data,
		Copying: m.node.copying() || m.taskIs(TaskClone) || m.taskIs(TaskRewind),
	}
	if m.pg.Running && !m.node.end.known() && m.node.end.quality != endForeign {
		s.Position, s.Known = m.pg.Position, m.node.floor.Compare(m.pg.Position) <= 0
	}
	s.StuckWhy = m.pg.unresponsiveReason()
	s.Trouble = cmp.Or(s.Trouble, s.StuckWhy)
	if m.tablespaces.Unfit || s.Trouble == "" && m.tablespaces.Trouble != "" {
		s.Trouble = m.tablespaces.Trouble
	}
	s.Trouble = cmp.Or(s.Trouble, m.node.connExhaustion, m.node.replicationBlocker, m.node.retentionReason, m.archive.Trouble)
	s.Archived, s.Trouble = m.walArchive.Archived, cmp.Or(s.Trouble, m.walArchive.Trouble)
	if m.space.pressure != cluster.RoomEnough {
		s.DiskLeft = m.space.Left()
	}
	s.Known = s.Known && !m.otherSystem()
	s.Eligible, s.WhyNot = m.eligible()
	s.Differs, s.Lacks, s.Texts, s.Advice = m.image.differences(), m.image.lacks, m.image.indexCheck, m.image.advice(m.node.serving)
	if m.opt.Advice != "" {
		s.Advice = append([]string{m.opt.Advice}, s.Advice...)
	}
	m.addBackupStatus(&s)
	m.addReplayAdvice(&s)
	s.Altered, s.Barred = m.altered, m.node.replicationBlocker != ""
	s.NoLogin = m.node.noLogin
	m.addSlotStatus(&s)
	if m.st == nil {
		return s
	}
	if s.Eligible && m.node.exitReason != "" && !m.electing() { // it may end again, so nothing but an election may choose it
		s.Eligible, s.WhyNot = false, "its postgres ended, and has not streamed since"
	}
	s.OtherSystem, s.Guarded = m.otherSystem() && !m.outdated(), m.stop.guard.on
	s.GrantAgeMS = (m.now - m.grants.Last).Milliseconds()
	s.Evidence = m.evidence()
	if m.isPrimary() {
		if m.node.connHolder != "" {
			s.Advice = append(s.Advice, m.node.connHolder)
		}
		if why := m.upgrades.failed; why != "" {
			s.Advice = append(s.Advice, fmt.Sprintf("the last `pgquorum upgrade` failed, and the data are as they were: %.1000s", why))
		}
		s.Checks, s.Upgrading, s.Weak = m.image.amcheckCreated, m.upgradeProgress(), m.image.weakCommitSettings
		if text := m.node.cancelled.advice(m.now); text != "" {
			s.Advice = append(s.Advice, text)
		}
		s.Senders, s.NotCopied = m.pg.Senders, m.image.notReplicated[:min(maxStatusItems, len(m.image.notReplicated))]
		s.LeaseLeftMS = max(0, m.leaseEnds()-m.now).Milliseconds()
		s.StuckMS, s.ShutMS, s.Refuses = m.commitsStalledFor().Milliseconds(), m.pg.Shut.Milliseconds(), m.readOnly.why
		if m.pg.ReadWrite {
			s.Position, s.Known = m.pg.Position, true
		}
	}
	return s
}

func (m *Machine) currentActivity() string {
	if m.task != nil {
		return string(m.task.Kind)
	}
	return m.decision.Why
}

// taskProgress describes what the foreground task does, or how far it has come.
func (m *Machine) taskProgress() string {
	if m.task == nil {
		return ""
	}
	text := cmp.Or(m.note, taskDescriptions[m.task.Kind])
	if m.taskIs(TaskClone) && m.node.end.quality == endForeign && !m.st.Assigned(max(m.node.diskTL, m.node.end.pos.Timeline)) {
		text += "; somebody had promoted its Postgres by hand, which only pgquorum may do"
	}
	return text
}

// startImageCheck compares the image with the data, and looks for what is not replicated, once this node is healthy and idle (PROTOCOL 5.4.e).
func (m *Machine) startImageCheck() {
	d, up := &m.image, m.node.serving || m.following() && m.pg.Streaming
	checks := m.indexCheckPending()
	due := m.now >= d.next || d.reindexRequested || checks != d.checks
	if up && due && m.task == nil && !m.switchover.active() && !m.sideIs(TaskCompare) && m.now >= m.epochAt+imageCheckDelay {
		m.runTask(Task{Kind: TaskCompare, Limit: imageCheckTimeout, Primary: m.node.serving, Checks: checks, Rebuild: d.reindexRequested && m.node.serving})
		d.checks, d.reindexRequested = checks, false
	}
}

// indexCheckPending reports, on a primary, whether a standby has to check its indexes, and on a standby, whether the primary has created amcheck for that. A change makes an image check due.
func (m *Machine) indexCheckPending() bool {
	if m.node.serving {
		return slices.ContainsFunc(m.peers, func(p *peer) bool { return p.status != nil && p.status.Texts != cluster.TextsAlike })
	}
	p := m.peer(m.st.Primary())
	return p != nil && p.status != nil && p.status.Checks
}

// onProgress records a task's progress. Once an image check has begun to check indexes, their order counts as unverified.
func (m *Machine) onProgress(e Progress) {
	i := slices.IndexFunc(m.side, func(r *runningTask) bool { return r.ID == e.ID && r.Kind == TaskCompare })
	if i < 0 {
		m.note = e.Note
		if m.taskIs(TaskClone) { // it goes on, so its last failure is over
			m.node.taskFailure, m.node.trouble, m.node.cloneLacksSpace = "", m.node.exitReason, false
		}
		return
	}
	d := &m.image
	if d.progress == "" {
		d.took = m.now - m.side[i].began
	}
	d.progress = e.Note
	if d.indexCheck == cluster.TextsAlike || d.indexCheck == cluster.TextsUnknown {
		d.indexCheck = cluster.TextsUnchecked
	}
}

// onImageChecked records the differences, and schedules the next check.
func (m *Machine) onImageChecked(t *runningTask, e Done) {
	d, took := &m.image, m.now-t.began
	if d.progress != "" && e.Result.Texts != cluster.TextsUnchecked { // else a check has failed: mostly replay ended it, after it had waited
		took = d.took
	}
	d.progress = ""
	if e.Err == nil {
		m.logIndexCheck(e.Result.Texts)
		d.amcheckCreated = t.Primary && t.Checks
		d.lacks, d.indexCheck, d.rebuild, d.updates = e.Result.Lacks, e.Result.Texts, e.Result.Rebuild, e.Result.Advice
		d.weakCommitSettings = e.Result.Weak
		take := func(known *[]string, found []string, msg, none string) {
			if now := strings.Join(found, "; "); now != strings.Join(*known, "; ") {
				m.log(now != "", msg, "", cmp.Or(now, none))
			}
			*known = found
		}
		take(&d.found, e.Result.Differs, "this image compared with the data", "all versions are the same")
		if m.node.serving {
			take(&d.notReplicated, e.Result.NotCopied, "standbys do not have everything", "now they do")
		} else {
			d.notReplicated = nil
		}
	}
	every := imageCheckInterval
	if e.Err != nil || len(d.found)+len(d.notReplicated) > 0 || d.indexCheck != cluster.TextsAlike {
		every = imageRecheckInterval
	}
	pause := imageCheckPauseFactor * took
	if e.Err != nil && d.failure == "" { // nobody is told yet
		pause = 0
	} else if e.Err != nil {
		pause = imageRetryPauseFactor * took
	}
	d.next = m.now + max(every, pause)
}

// logIndexCheck logs that a change of collation version has left the indexes in order.
func (m *Machine) logIndexCheck(now cluster.Texts) {
	switch before := m.image.indexCheck; {
	case now == before:
	case now == cluster.TextsInOrder:
		m.log(false, "indexes checked", "", "the collations have another version in this image, and all indexes on texts are in order")
	case now == cluster.TextsAlike && before != cluster.TextsUnknown:
		m.log(false, "indexes checked", "", "all indexes on texts are in order, and the data record the collations of this image")
	}
}

// eligible reports whether this node may win an election and, if not, why.
func (m *Machine) eligible() (bool, string) {
	switch {
	case m.opt.Witness:
		return false, "witness"
	case m.opt.Learner:
		return false, "learner"
	case m.opt.Priority == 0:
		return false, "priority 0"
	case m.stop.begun:
		return false, "stopping"
	case m.node.disk == cluster.DiskUnknown:
		return false, "its data are not read yet"
	case m.node.disk != cluster.DiskPresent:
		return false, "no data that it may use"
	case m.node.upgrade != nil && m.node.upgrade.From == 0 && m.node.notUpgraded == "": // its position still shows that another node has all data (PROTOCOL 20.5)
		return false, "pg_upgrade has run on its data"
	case m.outdated():
		return false, "its data were replaced by an upgrade, or by its undoing"
	case m.otherSystem():
		return false, "data of another cluster"
	case m.tablespaces.Unfit:
		return false, "a tablespace cannot be had"
	case !m.space.MayPromote():
		return false, m.space.shortage()
	}
	return true, ""
}

// otherSystem reports whether the data here belong to another Postgres cluster.
func (m *Machine) otherSystem() bool {
	return m.st != nil && m.st.OtherSystem(m.node.disk, m.node.system)
}

// outdated reports whether the data directory is from before an upgrade.
func (m *Machine) outdated() bool { return m.st != nil && m.st.Outdated(m.node.disk, m.node.system) }
