// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// leaderState is what this node remembers as the raft leader. A new leader starts without it, except for the fields
// that becomeLeader carries over.
type leaderState struct {
	electionProgress
	since    time.Duration // when this node became the raft leader
	electAt  time.Duration // when it last proposed an Elect
	down     *cluster.PgDown
	transfer time.Duration // when it last offered leadership to another node
	stuckAt  time.Duration // since when the primary has been unable to serve
	blockAt  time.Duration // since when a pending change has blocked commits
	shortAt  time.Duration // since when commits have had too few standbys

	progress walProgresses
	replays  map[cluster.Incarnation]cluster.LSN // each node's replay LSN at the last step
	headways map[cluster.Incarnation]headway
	replayAt time.Duration // when anything that the new primary waits for last advanced

	attempts  int // epochs in a row whose primary never served
	hasServed bool
	outageClock

	rule cluster.RuleID // the last decision of the raft leader's tables
	why  string
}

// electionProgress is what the raft leader has collected for the open election. The next election begins without any of
// it.
type electionProgress struct {
	reports      []timedReport         // sorted by incarnation
	enoughAt     time.Duration         // since when they are enough
	taker        cluster.Incarnation   // the node that was told to catch up
	takerAt      time.Duration         // when it was told
	donor        cluster.Incarnation   // from which node
	failedDonors []cluster.Incarnation // their takers got no WAL from them
	force        bool                  // an operator accepts the loss of commits that no reporting node has (5.9)
	undo         bool                  // an operator undoes the last upgrade (20.8)
}

type timedReport struct {
	cluster.Report
	at time.Duration
}

func (l *leaderState) becomeLeader(now time.Duration) {
	*l = leaderState{since: now, attempts: l.attempts, hasServed: l.hasServed, outageClock: l.outageClock, rule: l.rule, why: l.why}
}

func (l *leaderState) newEpoch() {
	l.attempts, l.hasServed, l.down, l.headways, l.progress = l.attempts+1, false, nil, nil, nil
}

func (l *leaderState) markServed() { l.attempts, l.hasServed = 0, true }

// recordPrimaryDown records that the primary has stepped down. The primary repeats this message, which must not replace
// an operator's request.
func (l *leaderState) recordPrimaryDown(d *cluster.PgDown) {
	if o := l.down; o == nil || o.Epoch != d.Epoch || !o.Cause.ByOperator() || d.Cause.ByOperator() {
		l.down = d
	}
}

// recordReport keeps the last report of each node.
func (l *leaderState) recordReport(now time.Duration, r cluster.Report) {
	i, ok := slices.BinarySearchFunc(l.reports, r.Inc, func(t timedReport, i cluster.Incarnation) int { return cmp.Compare(t.Inc, i) })
	switch {
	case !ok:
		l.reports = slices.Insert(l.reports, i, timedReport{r, now})
	default:
		if l.taker == r.Inc && r.Position.Compare(l.reports[i].Position) > 0 {
			l.taker = 0
		}
		l.reports[i] = timedReport{r, now}
	}
}

// electCommitWait is how long an Elect may take from its proposal to its commit: longer than a write of raft's log.
const electCommitWait = time.Second

// onReport records a peer's report for the open election.
func (m *Machine) onReport(p *peer, r cluster.Report) {
	mb := m.st.Member(p.inc)
	if m.isRaftLeader() && m.electing() && mb != nil && r.Inc == p.inc && r.Boot == mb.Boot && r.Election == m.st.Election.Index {
		m.leader.recordReport(m.now, r)
	}
}

// decideLeader evaluates the raft leader's tables and carries out their decision.
func (m *Machine) decideLeader() {
	if !m.isRaftLeader() || m.st.Demoted != nil {
		m.leader.rule = ""
		return
	}
	v := m.leaderView()
	d := cluster.Failover(v)
	switch {
	case d.Rule != "F399":
	case m.due("membership", statusInterval):
		if mem := cluster.Decide(cluster.MembershipTable(), v); mem.Rule != "M999" {
			d = mem
		}
	case strings.HasPrefix(string(m.leader.rule), "M"): // that decision stands until the table is asked again
		return
	}
	if d.Rule != m.leader.rule && d.Outcome.Why != "" {
		m.logDecision(d.Outcome.Trouble, "leader", d.Rule, d.Outcome.Why)
	}
	m.leader.rule, m.leader.why = d.Rule, d.Outcome.Why
	o := d.Outcome
	switch {
	case o.Command != nil:
		if b := o.Command.BeginElection; b != nil {
			b.Silent = m.outageMS(v.Down)
		}
		m.propose("lead "+string(d.Rule), *o.Command)
		if o.Command.Elect != nil {
			m.leader.electAt = m.now
		}
		m.notifyCandidate(o.Command.Elect)
	case o.Conf != nil:
		if m.due("conf", time.Second) {
			m.emit(ProposeConf{Change: *o.Conf})
		}
	case o.CatchUp != nil:
		if m.leader.electAt != 0 && m.now < m.leader.electAt+electCommitWait { // a catch-up would outdate a report in it (5.2.g)
			return
		}
		if d := o.CatchUp.Donor; m.leader.taker == o.To && m.leader.donor == d && !slices.Contains(m.leader.failedDonors, d) {
			m.leader.failedDonors = append(m.leader.failedDonors, d) // it may not have that WAL any more: if the rules allow it, the election continues without it
			return
		}
		m.leader.taker, m.leader.takerAt, m.leader.donor = o.To, m.now, o.CatchUp.Donor
		if o.To == m.opt.Self {
			m.onCatchUp(*o.CatchUp)
		}
		m.send(o.To, cluster.Envelope{CatchUp: o.CatchUp})
	case o.Upgrade != nil:
		m.sendUpgradeOrder(o)
	case o.Transfer != 0:
		m.leader.transfer = m.now
		m.emit(Transfer{To: o.Transfer})
	}
}

// leaderView is the input of the raft leader's tables.
func (m *Machine) leaderView() *cluster.LeaderView {
	since := func(at time.Duration) time.Duration { return m.now - max(at, m.leader.since) }
	watched := func(at time.Duration) time.Duration { return m.watched(max(at, m.leader.since)) }
	v := &cluster.LeaderView{
		State: m.st, Self: m.opt.Self, PhaseAge: since(m.phaseAt), EpochAge: watched(m.epochAt), Doubt: m.allowance(),
		Backoff: cluster.NextBackoff(m.leader.attempts - 1), Served: m.leader.hasServed, LeaderAge: m.now - m.leader.since,
		RestartAge: since(m.restart.stepAt),
	}
	if m.now < m.leader.takerAt+catchUpTimeout+time.Second { // after that the catch-up is requested again
		v.LastTaker = m.leader.taker
	}
	v.FailedDonors, v.Force, v.Undo = m.leader.failedDonors, m.leader.force, m.leader.undo
	if m.leader.transfer != 0 {
		v.TransferAge = m.now - m.leader.transfer
	}
	if d := m.leader.down; d != nil && d.Cause.Undoes() && m.st.WayBack == nil {
		m.leader.down = nil // the upgrade was finished first, and this request would be refused forever
	} else if d != nil && d.Epoch == m.epoch() {
		v.Down = d
	}
	for _, r := range m.leader.reports {
		v.Reports = append(v.Reports, cluster.TimedReport{Report: r.Report, Age: m.now - r.at})
	}
	self := m.Status()
	if self.Serving {
		m.leader.observe(m.now, &self)
	}
	v.Peers = make([]cluster.PeerView, 0, len(m.peers)+1)
	for _, p := range m.peers {
		q := cluster.PeerView{
			Inc: p.inc, Linked: p.linked(), LinkAge: m.now - p.changedAt, Status: p.status,
			StatusAge: m.now - p.statusAt, Evidence: p.reportedEvidence, Join: p.join,
		}
		v.Peers = append(v.Peers, q)
	}
	me := cluster.PeerView{Inc: m.opt.Self, Linked: true, LinkAge: m.now - m.opt.Start, Status: &self, Evidence: m.evidence()}
	i, _ := slices.BinarySearchFunc(v.Peers, m.opt.Self, func(p cluster.PeerView, i cluster.Incarnation) int { return cmp.Compare(p.Inc, i) })
	v.Peers = slices.Insert(v.Peers, i, me)
	m.trackReplayProgress(v.Peers)
	v.Replayed = max(0, v.EpochAge-watched(m.leader.replayAt))
	v.EnoughFor = m.heldFor(&m.leader.enoughAt, v.Enough())
	m.leader.progress.measure(m.now, v, watched)
	v.StuckFor = m.watched(m.now - m.heldFor(&m.leader.stuckAt, v.Stuck()))
	v.BlockedFor = m.heldFor(&m.leader.blockAt, v.Blocked())
	v.Degrade, v.ShortFor = m.opt.Degrade, m.heldFor(&m.leader.shortAt, v.LacksSyncStandbys())
	return v
}

// trackReplayProgress records the last progress of the replays that a new primary waits for (PROTOCOL 5.1.f). Before
// its promotion it waits for its own replay. Afterwards it waits for standbys that do not stream yet. A standby that is
// starting cannot report its position, so its start counts as progress. The start of a new clone does not, because that
// may wait for WAL.
func (m *Machine) trackReplayProgress(peers []cluster.PeerView) {
	l := &m.leader
	if l.hasServed {
		return
	}
	if l.replays == nil {
		l.replays = map[cluster.Incarnation]cluster.LSN{}
	}
	if m.slowNodeNeedsTime(peers) {
		l.replayAt = m.now
	}
	for _, q := range peers {
		s := q.Status
		if s == nil || q.StatusAge > cluster.StatusFresh {
			continue
		}
		was, seen := l.replays[q.Inc]
		l.replays[q.Inc] = s.ReplayLSN
		further := seen && s.ReplayLSN > was
		if q.Inc == m.st.Primary() {
			further = further && m.st.Phase == cluster.PhasePromoting
		} else {
			further = (further || (s.Task == string(TaskStartStandby) && !s.Copying)) && m.st.Phase == cluster.PhasePromoted && s.Eligible && !s.Streaming && m.st.InSets(q.Inc)
		}
		if m.advances(q.Inc, s) || further {
			l.replayAt = m.now
		}
	}
}

// notifyCandidate tells the candidate that its election has been proposed, so that it can close its gate.
func (m *Machine) notifyCandidate(e *cluster.Elect) {
	if e == nil || !m.due("foretell", proposeInterval) {
		return
	}
	p := cluster.Proposed{Elect: *e}
	if e.Candidate == m.opt.Self {
		m.onElectionProposed(p)
	}
	m.send(e.Candidate, cluster.Envelope{Proposed: &p})
}
