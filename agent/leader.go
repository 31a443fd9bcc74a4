// SPDX-License-Identifier: Apache-2.0

package agent

// The raft leader decides for the whole cluster: when an election begins, who wins it, and how the members change. It is
// usually not the primary. The decisions themselves are the rule tables of package cluster, which are pure functions of
// a cluster.LeaderView. At each step, this file builds that view from the peers' statuses and reports, asks the tables,
// and turns their answer into a proposal or a message.
//
// The tables have no memory, so this file also keeps the times for which their conditions have held. None of it is
// replicated. A new leader restarts its clocks and collects new reports, which can only delay a decision.

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// leaderState is what this node remembers for its work as the raft leader. Each time it becomes the leader, it starts
// without it, except for the fields that becomeLeader carries over.
type leaderState struct {
	electionProgress
	since    time.Duration   // when this node became the raft leader; no age in the view counts from before that
	electAt  time.Duration   // when it last proposed an Elect; zero: never
	transfer time.Duration   // when it last offered leadership to another node; zero: never
	down     *cluster.PgDown // the primary's resignation, or an operator's request for an election; nil: neither

	// Since when a condition of the tables has held; zero: it does not.
	stuckAt time.Duration // the primary is unable to serve
	blockAt time.Duration // a pending change of durability blocks commits
	shortAt time.Duration // commits have too few standbys
	aloneAt time.Duration // the standby of a pair stops, and the others do not

	progress walProgresses // of each standby, which shows whether commits stall

	// Whether a new primary that does not serve yet is getting there: see trackReplayProgress.
	replays  map[cluster.Incarnation]cluster.LSN // each node's replay LSN at the last step
	headways map[cluster.Incarnation]headway     // how far each node has come in this epoch
	replayAt time.Duration                       // when anything that the new primary waits for last advanced

	// Every node keeps these up to date, so that it has them if it becomes the leader.
	attempts  int  // epochs in a row whose primary has not served, the present one included
	hasServed bool // the primary of the present epoch has served

	rule cluster.RuleID // the last decision of the tables; empty while this node does not ask them
	why  string         // that decision, in words
}

// electionProgress is what the raft leader has collected for the open election. The next election begins without any of
// it.
type electionProgress struct {
	reports  []timedReport // the last one of each node, sorted by incarnation
	enoughAt time.Duration // since when they are enough to elect; zero: they are not

	// Of catch-ups, in which a taker fetches the WAL that only a donor has (catchup.go).
	taker        cluster.Incarnation   // the node that was last told to catch up; zero: none, or it has gained WAL since
	takerAt      time.Duration         // when it was told
	donor        cluster.Incarnation   // from which node
	failedDonors []cluster.Incarnation // their takers got no WAL from them

	force bool // an operator accepts the loss of commits that no reporting node has (PROTOCOL 5.9)
	undo  bool // an operator undoes the last upgrade or restore (PROTOCOL 20.8)
}

// timedReport is a report, and when it arrived.
type timedReport struct {
	cluster.Report
	at time.Duration
}

// becomeLeader forgets all that is left from an earlier time as the leader.
func (l *leaderState) becomeLeader(now time.Duration) {
	*l = leaderState{
		since:     now,
		attempts:  l.attempts,
		hasServed: l.hasServed,
		rule:      l.rule,
		why:       l.why,
	}
}

// newEpoch counts the epoch as a failed attempt until its primary serves, and forgets what concerned the last primary.
func (l *leaderState) newEpoch() {
	l.attempts++
	l.hasServed = false
	l.down = nil
	l.headways = nil
	l.progress = nil
}

// markServed records that the primary of the present epoch serves.
func (l *leaderState) markServed() { l.attempts, l.hasServed = 0, true }

// recordPrimaryDown records that the primary has stepped down. The primary repeats this message, which must not replace
// an operator's request.
func (l *leaderState) recordPrimaryDown(d *cluster.PgDown) {
	operatorHasAsked := l.down != nil && l.down.Epoch == d.Epoch && l.down.Cause.ByOperator()
	if operatorHasAsked && !d.Cause.ByOperator() {
		return
	}
	l.down = d
}

// recordReport keeps the last report of each node.
func (l *leaderState) recordReport(now time.Duration, r cluster.Report) {
	i, found := slices.BinarySearchFunc(l.reports, r.Inc, func(t timedReport, inc cluster.Incarnation) int {
		return cmp.Compare(t.Inc, inc)
	})
	if !found {
		l.reports = slices.Insert(l.reports, i, timedReport{r, now})
		return
	}
	takerGainedWAL := l.taker == r.Inc && r.Position.Compare(l.reports[i].Position) > 0
	if takerGainedWAL {
		l.taker = 0
	}
	l.reports[i] = timedReport{r, now}
}

// onReport records a peer's report, if it is for the open election and comes from the peer's registered boot
// (PROTOCOL 5.2.g).
func (m *Machine) onReport(p *peer, r cluster.Report) {
	forOpenElection := m.electing() && r.Election == m.st.Election.Index
	mb := m.st.Member(p.inc)
	fromRegisteredBoot := mb != nil && r.Inc == p.inc && r.Boot == mb.Boot
	if m.isRaftLeader() && forOpenElection && fromRegisteredBoot {
		m.leader.recordReport(m.now, r)
	}
}

// The last rules of the two tables, which say that there is nothing to do.
const (
	ruleNoFailover     cluster.RuleID = "F399"
	ruleNoMemberChange cluster.RuleID = "M999"
)

// decideLeader asks the raft leader's tables, and carries out their decision. The failover table is asked at every step.
// The membership table is asked less often, and only if the first has nothing to do.
func (m *Machine) decideLeader() {
	if !m.isRaftLeader() || m.st.Demoted != nil { // a demoted cluster takes no more commands
		m.leader.rule = ""
		return
	}
	v := m.leaderView()
	d := cluster.Failover(v)
	if d.Rule == ruleNoFailover {
		if m.tryRepeat("membership", statusInterval) {
			if change := cluster.Decide(cluster.MembershipTable(), v); change.Rule != ruleNoMemberChange {
				d = change
			}
		} else if isMembershipRule(m.leader.rule) { // that decision stands until its table is asked again
			return
		}
	}
	if d.Rule != m.leader.rule && d.Outcome.Why != "" {
		m.logDecision(d.Outcome.Trouble, "leader", d.Rule, d.Outcome.Why)
	}
	m.leader.rule, m.leader.why = d.Rule, d.Outcome.Why
	m.applyLeaderOutcome(d.Rule, d.Outcome, v.Down)
}

func isMembershipRule(rule cluster.RuleID) bool { return strings.HasPrefix(string(rule), "M") }

// applyLeaderOutcome carries out a decision, which has at most one action. The tables repeat a decision at each step
// until its effect shows. down is the resignation that they have seen, or nil.
func (m *Machine) applyLeaderOutcome(rule cluster.RuleID, o cluster.LeaderOutcome, down *cluster.PgDown) {
	switch {
	case o.Command != nil:
		if begin := o.Command.BeginElection; begin != nil {
			begin.Silent = m.outage.lengthMS(down)
		}
		m.propose("lead "+string(rule), *o.Command)
		if elect := o.Command.Elect; elect != nil {
			m.leader.electAt = m.now
			m.notifyCandidate(elect)
		}
	// Conf is a change of raft's members.
	case o.Conf != nil:
		if m.tryRepeat("conf", time.Second) {
			m.emit(ProposeConf{Change: *o.Conf})
		}
	case o.CatchUp != nil:
		m.orderCatchUp(o.To, o.CatchUp)
	case o.Upgrade != nil:
		m.sendUpgradeOrder(o)
	case o.Transfer != 0:
		m.leader.transfer = m.now
		m.emit(Transfer{To: o.Transfer})
	}
}

// notifyCandidate tells the candidate that its election has been proposed, so that it can close its gate while raft
// commits the entry.
func (m *Machine) notifyCandidate(e *cluster.Elect) {
	if !m.tryRepeat("foretell", proposeInterval) {
		return
	}
	p := cluster.Proposed{Elect: *e}
	if e.Candidate == m.opt.Self {
		m.onElectionProposed(p)
	}
	m.send(e.Candidate, cluster.Envelope{Proposed: &p})
}

// electCommitWait is how long an Elect may take from its proposal to its commit: longer than a write of raft's log.
const electCommitWait = time.Second

// orderCatchUp tells a taker to fetch the WAL that it lacks from a donor.
//
// No order goes out while an Elect may be on its way through raft (PROTOCOL 5.2.g). Otherwise:
//
//  1. The leader proposes Elect, with the reports that it has.
//  2. A later report changes its view, and it orders a catch-up.
//  3. The taker's WAL grows.
//  4. The Elect commits, with a report of the taker that is no longer true.
func (m *Machine) orderCatchUp(taker cluster.Incarnation, c *cluster.CatchUp) {
	l := &m.leader
	electMayCommit := l.electAt != 0 && m.now < l.electAt+electCommitWait
	if electMayCommit {
		return
	}
	// The tables repeat an order only if it has brought no WAL in time. The donor may not have that WAL any more, so they
	// first get the chance to continue the election without it.
	isRepeat := l.taker == taker && l.donor == c.Donor
	if isRepeat && !slices.Contains(l.failedDonors, c.Donor) {
		l.failedDonors = append(l.failedDonors, c.Donor)
		return
	}
	l.taker, l.takerAt = taker, m.now
	l.donor = c.Donor
	if taker == m.opt.Self {
		m.onCatchUp(*c)
	}
	m.send(taker, cluster.Envelope{CatchUp: c})
}

// leaderView builds the input of the raft leader's tables. Any node may call it, to judge an operator's request.
//
// It is not free of effects. Each call is also an observation: it starts and stops the clocks in leaderState, and drops
// a request that has become void.
func (m *Machine) leaderView() *cluster.LeaderView {
	l := &m.leader
	m.dropVoidUndo()
	self := m.Status()
	if self.Serving { // this node gets no status from itself
		m.outage.observe(&self)
	}
	v := &cluster.LeaderView{
		State:   m.st,
		Self:    m.opt.Self,
		Peers:   m.peerViews(&self),
		Served:  l.hasServed,
		Backoff: cluster.NextBackoff(l.attempts - 1),
		Doubt:   m.allowance(),
		Degrade: m.opt.Degrade,
		InPlace: m.opt.InPlace,

		LeaderAge:  m.now - l.since,
		PhaseAge:   m.now - max(m.phaseAt, l.since),
		RestartAge: m.now - max(m.restart.stepAt, l.since),
		EpochAge:   m.watchedAsLeader(m.epochAt),
	}
	if l.transfer != 0 {
		v.TransferAge = m.now - l.transfer
	}
	if l.down != nil && l.down.Epoch == m.epoch() {
		v.Down = l.down
	}
	l.addElectionTo(v, m.now)
	m.timeConditions(v)
	return v
}

// dropVoidUndo drops an operator's request to undo an upgrade or restore that was finished first. The old data is gone,
// so that election would be refused for ever.
func (m *Machine) dropVoidUndo() {
	// WayBack names the old data that is kept for a rollback.
	if d := m.leader.down; d != nil && d.Cause.Undoes() && m.st.WayBack == nil {
		m.leader.down = nil
	}
}

// watchedAsLeader is how much of the time since then this node has observed as the leader, without its own stalls.
func (m *Machine) watchedAsLeader(since time.Duration) time.Duration {
	return m.watched(max(since, m.leader.since))
}

// peerViews describes all known nodes, sorted by incarnation. This one is among them, with the status self.
func (m *Machine) peerViews(self *cluster.Status) []cluster.PeerView {
	views := make([]cluster.PeerView, 0, len(m.peers)+1)
	for _, p := range m.peers {
		views = append(views, cluster.PeerView{
			Inc:       p.inc,
			Linked:    p.linked(),
			LinkAge:   m.now - p.changedAt,
			Status:    p.status,
			StatusAge: m.now - p.statusAt,
			Evidence:  p.reportedEvidence,
			Join:      p.join,
		})
	}
	me := cluster.PeerView{Inc: m.opt.Self, Linked: true, LinkAge: m.now - m.opt.Start, Status: self, Evidence: m.evidence()}
	i, _ := m.peers.search(m.opt.Self)
	return slices.Insert(views, i, me)
}

// addElectionTo adds what has been collected for the open election to a view.
func (e *electionProgress) addElectionTo(v *cluster.LeaderView, now time.Duration) {
	for _, r := range e.reports {
		v.Reports = append(v.Reports, cluster.TimedReport{Report: r.Report, Age: now - r.at})
	}
	if now < e.takerAt+catchUpTimeout+time.Second { // after that the catch-up is requested again
		v.LastTaker = e.taker
	}
	v.FailedDonors = e.failedDonors
	v.Force = e.force
	v.Undo = e.undo
}

// timeConditions updates the clocks of the tables' conditions, and adds their times to a view that is otherwise
// complete. The order matters: Stuck reads what progress.measure has added.
func (m *Machine) timeConditions(v *cluster.LeaderView) {
	l := &m.leader
	m.trackReplayProgress(v.Peers)
	v.Replayed = max(0, v.EpochAge-m.watchedAsLeader(l.replayAt))
	v.EnoughFor = m.timeCondition(&l.enoughAt, v.Enough())
	l.progress.measure(m.now, v, m.watchedAsLeader)
	stuckFor := m.timeCondition(&l.stuckAt, v.Stuck())
	v.StuckFor = m.watched(m.now - stuckFor) // this one can replace a primary, so the leader's own stalls do not count
	v.BlockedFor = m.timeCondition(&l.blockAt, v.Blocked())
	v.ShortFor = m.timeCondition(&l.shortAt, v.LacksSyncStandbys())
	aloneFor := m.timeCondition(&l.aloneAt, v.StandbyStoppingAlone() != 0)
	v.StopsAloneFor = m.watched(m.now - aloneFor) // during a stall, the news that others stop too may lie unread
}

// trackReplayProgress records when a new primary last came closer to serving. One that does not serve in time is
// replaced, but that would only prolong the outage while it is merely slow. So its time counts from the last progress of
// anything that it waits for (PROTOCOL 5.1.f).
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
		replayedMore := seen && s.ReplayLSN > was
		cameFurther := m.recordHeadway(q.Inc, s)
		if cameFurther || m.replayHelpsNewPrimary(q.Inc, s, replayedMore) {
			l.replayAt = m.now
		}
	}
}

// replayHelpsNewPrimary reports whether a node's recovery is making progress that the new primary waits for. Before its
// promotion, that waits for its own replay. Afterwards it waits for synchronous standbys that do not stream yet.
func (m *Machine) replayHelpsNewPrimary(inc cluster.Incarnation, s *cluster.Status, replayedMore bool) bool {
	if inc == m.st.Primary() {
		return replayedMore && m.st.Phase == cluster.PhasePromoting
	}
	if m.st.Phase != cluster.PhasePromoted {
		return false
	}
	isAwaited := m.st.InSets(inc) && s.Eligible && !s.Streaming
	// A standby that is starting cannot report its position, so its start counts as progress. The start of a new clone
	// does not, because that may wait for WAL.
	isStarting := s.Task == string(TaskStartStandby) && !s.Copying
	return isAwaited && (replayedMore || isStarting)
}
