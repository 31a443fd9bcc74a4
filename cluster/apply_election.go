// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
)

// Applies the commands by which one primary follows another:
//
//	BeginElection  the raft leader gives up on the primary; the nodes fence its epoch, and report their positions
//	Elect          the raft leader names the winner, and the next epoch begins
//	Promoted       the winner's Postgres has left recovery, on the timeline that Elect has assigned
//	Admitted       it lets clients in; this is only for the history
//
// Elect carries the reports that it rests on, and each node checks the decision again. So neither a delayed proposal nor
// a mistake in the leader's tally can elect a node that lacks an acknowledged commit (PROTOCOL 2.4).
//
// An epoch is the term of one primary. A node fences it by a durable promise to acknowledge no more of its WAL, and its
// position is where its own WAL ends. Reports cover the durability set, the primary with its synchronous standbys, if
// each acknowledged commit must be on a reporter. Forced means that the election may do without that. Level is the
// version of these rules that all members know: what came later has no effect before that has reached it.

func (s *State) applyBeginElection(index uint64, at int64, c BeginElection) (string, error) {
	targetMayWin := s.Member(c.Target) != nil && s.InSets(c.Target)
	switch {
	case s.Phase != PhasePromoting && s.Phase != PhasePromoted:
		return "", fmt.Errorf("phase is %s", s.Phase)
	case c.Epoch != s.Epoch().Epoch+1:
		return "", fmt.Errorf("epoch %d after %d", c.Epoch, s.Epoch().Epoch)
	case s.Paused && !c.Cause.ByOperator():
		return "", fmt.Errorf("paused")
	case (c.Cause == CauseUpgrade || c.Cause == CauseUndo) && s.Level < LevelUpgrade:
		return "", fmt.Errorf("a major upgrade requires level %d", LevelUpgrade)
	case (c.Cause == CauseRestore || c.Cause == CauseUndoRestore) && s.Level < LevelRestore:
		return "", fmt.Errorf("a restore requires level %d", LevelRestore)
	case c.Cause.Undoes() && (c.Target == 0 || !s.KeepsRollbackData(c.Target)):
		return "", fmt.Errorf("%s has no data from before an upgrade", s.NameOf(c.Target))
	case c.Target != 0 && !c.Cause.Undoes() && !targetMayWin:
		return "", fmt.Errorf("target %s cannot win", c.Target)
	}
	s.Phase = PhaseElecting
	s.Election = Election{Epoch: c.Epoch, Index: index, Cause: c.Cause, Target: c.Target}
	s.Election.Down = s.outageStart(at, c)
	s.appendHistory(DecisionRecord{Index: index, Epoch: c.Epoch, What: whatBeginElection, Rule: c.Rule, Detail: string(c.Cause) + ": " + c.Detail})
	return fmt.Sprintf("epoch %d: %s", c.Epoch, c.Cause), nil
}

// outageStart returns when the outage began that this election is to end, in Unix ms, or zero if the command has no time.
func (s *State) outageStart(at int64, c BeginElection) int64 {
	if at == 0 {
		return 0
	}
	current := s.Epoch()
	outageGoesOn := current.Served == 0 && current.Down != 0 // the current epoch has never served
	if outageGoesOn {
		return current.Down
	}
	return at - c.Silent
}

// applyElect ends the open election. Most epochs continue the cluster's data. After an upgrade, a restore or their
// rollback, one begins with other data.
func (s *State) applyElect(index uint64, at int64, c Elect) (string, error) {
	if s.Phase != PhaseElecting || s.Election.Index != c.Election || s.Election.Epoch != c.Epoch {
		return "", fmt.Errorf("no such election open")
	}
	if c.Forced && s.Level < LevelForced {
		return "", fmt.Errorf("a failover that loses commits requires level %d", LevelForced)
	}
	switch {
	case (c.Upgrade != nil || c.Back) && s.Level < LevelUpgrade:
		return "", fmt.Errorf("a major upgrade requires level %d", LevelUpgrade)
	case c.Upgrade != nil && s.Election.Cause == CauseRestore:
		return s.electRestored(index, at, c)
	case c.Upgrade != nil:
		return s.electUpgraded(index, at, c)
	case c.Back:
		return s.electRollback(index, at, c)
	default:
		return s.electSuccessor(index, at, c)
	}
}

// electSuccessor begins an epoch that continues the WAL at the best reported position.
func (s *State) electSuccessor(index uint64, at int64, c Elect) (string, error) {
	best, err := s.checkReports(c)
	if err != nil {
		return "", err
	}
	if err := s.checkCandidate(c, best); err != nil {
		return "", err
	}
	if err := s.checkWait(c); err != nil {
		return "", err
	}
	loss, err := s.checkLoss(c, best)
	if err != nil {
		return "", err
	}
	next, err := s.assignTimeline(c.Reports)
	if err != nil {
		return "", err
	}

	mayLoseCommits := c.Forced || s.Async() || s.Election.Cause == CauseRecovery
	epoch := EpochRecord{
		Epoch: c.Epoch, Primary: c.Candidate, Timeline: next, Elected: best, Index: index,
		Lossy: mayLoseCommits && s.Level >= LevelForced,
	}
	decided := DecisionRecord{Index: index, Epoch: c.Epoch, What: "elect", Rule: c.Rule}
	if at != 0 { // these fields came with the level that gave commands a time
		epoch.Cause, epoch.Down = s.Election.Cause, s.Election.Down
		decided.Reports = s.describeReports(c.Reports)
	}
	s.beginEpoch(epoch)
	if c.Forced {
		loss += s.acceptDataLoss(c)
	} else {
		// An unfinished change of the durability set goes on, in a direction that keeps the winner in the set.
		s.inheritPending(c.Candidate)
	}
	m := s.Member(c.Candidate)
	decided.Detail = fmt.Sprintf("%s"+textLeads+"%d from %s on timeline %d (%s)%s", m.Name, c.Epoch, best, next, c.Wait, loss)
	s.appendHistory(decided)
	return decided.Detail, nil
}

// beginEpoch closes the election. The old primary's lease is over, so no lease rests on earlier voters (PROTOCOL 4.6.b).
func (s *State) beginEpoch(e EpochRecord) {
	s.Epochs = append(s.Epochs, e)
	s.compactEpochs()
	s.confirmVoters()
	s.Phase = PhasePromoting
	s.Election = Election{}
}

// checkCandidate rejects a winner that may not be the primary, or lacks WAL that another reporter has.
func (s *State) checkCandidate(c Elect, best Position) error {
	isAdmissible := s.InSets(c.Candidate) || c.Forced
	if !s.isDataVoter(c.Candidate) || !isAdmissible {
		return fmt.Errorf("candidate %s may not win", s.NameOf(c.Candidate))
	}
	report := c.reportOf(c.Candidate)
	if !report.standsAt(best) || !report.Eligible {
		return fmt.Errorf("candidate %s does not hold the best position %s", s.NameOf(c.Candidate), best)
	}
	return nil
}

// standsAt reports whether there is a report, and its node knows that its WAL ends exactly there.
func (r *Report) standsAt(end Position) bool { return r != nil && r.Known && r.Position == end }

// assignTimeline assigns the timeline of the next epoch. It is above all that any reporter has files of, so that no two
// histories ever share a number (PROTOCOL 5.5.a).
func (s *State) assignTimeline(reports []Report) (Timeline, error) {
	high := s.HighestTL
	for _, r := range reports {
		high = max(high, r.HighestTL, r.Position.Timeline)
	}
	next := s.nextTimeline(high)
	if next <= high { // the number has wrapped around
		return 0, fmt.Errorf("timeline numbers are used up")
	}
	s.HighestTL = next
	return next, nil
}

// describeReports lists, for the history, each node's position in an election and why it was ineligible.
func (s *State) describeReports(reports []Report) []string {
	out := make([]string, 0, len(reports))
	for _, r := range reports {
		text := string(s.NameOf(r.Inc))
		switch {
		case r.Known:
			text += " had " + r.Position.String()
		case s.Member(r.Inc) != nil && s.Member(r.Inc).Witness:
			text += " is a witness"
		default: // the node does not know its position, or the leader has ignored it
			text += " gave no position that counts"
		}
		if !r.Eligible && r.WhyNot != "" {
			text += ", and could not win: " + r.WhyNot
		}
		out = append(out, text)
	}
	return out
}

// checkLoss rejects an election that would lose more than MaxLag in async mode (PROTOCOL 3.5.b). It returns a
// description of the possible loss for the history.
func (s *State) checkLoss(c Elect, best Position) (string, error) {
	if !s.Async() {
		return "", nil
	}
	lost := LostBytes(c.Reports, best)
	if lost > s.MaxLag && !c.Forced {
		return "", fmt.Errorf("%s is %d bytes behind the last known end of %s, %d are allowed", best, lost, s.NameOf(s.Primary()), s.MaxLag)
	}
	var known []Incarnation
	for _, r := range c.Reports {
		if r.Known {
			known = append(known, r.Inc)
		}
	}
	coverage := "transactions that asked for safety are safe"
	if !s.CoveredInFull(known) {
		coverage = "without coverage: transactions that asked for safety may be lost too"
	}
	if s.Level > 1 && !s.knowsPrimaryEnd(c.Reports) { // level 1 was released without this string
		return "; nobody knows how much is lost, " + coverage, nil
	}
	return fmt.Sprintf("; %d bytes behind the last known end of %s, %s", lost, s.NameOf(s.Primary()), coverage), nil
}

// checkReports rejects an Elect if one of its reports is invalid, or if the reports are not a majority or may lack an
// acknowledged commit. It returns the best position.
func (s *State) checkReports(c Elect) (Position, error) {
	var voters, known []Incarnation
	var best Position
	for _, r := range c.Reports {
		m := s.Member(r.Inc)
		switch {
		case m == nil || m.Quarantined:
			return best, fmt.Errorf("report of %s, not a member in good standing", r.Inc)
		case r.Election != c.Election || r.Promise < c.Epoch || r.Boot != m.Boot:
			return best, fmt.Errorf("report of %s is of another election or boot, or without promise", m.Name)
		case slices.Contains(voters, r.Inc):
			return best, fmt.Errorf("two reports of %s", m.Name)
		}
		voters = append(voters, r.Inc)
		if r.claimsEmptyPosition() {
			return best, fmt.Errorf("report of %s knows its position and names none", m.Name)
		}
		if r.Known && !m.Witness {
			known = append(known, r.Inc)
			best = maxPosition(best, r.Position)
		}
	}
	if !s.HasMajority(voters) {
		return best, fmt.Errorf("no majority of voters reported")
	}
	if !s.Decisive(known) && !c.Forced {
		return best, fmt.Errorf("reports do not cover the durability set")
	}
	return best, nil
}

// checkWait verifies that the old lease has ended, as far as the command can prove it (PROTOCOL 5.3.c).
func (s *State) checkWait(c Elect) error {
	old := s.Epoch()
	switch c.Wait {
	case WaitLease:
		return nil // the raft leader waited on its own clock, which no other node can verify
	case WaitNone:
		if len(s.Voters()) == 1 {
			return nil
		}
		return fmt.Errorf("more than one voter, but no lease wait")
	case WaitOwnFence:
		for _, r := range c.Reports {
			if r.Inc == old.Primary && r.Killed {
				return nil
			}
		}
		return fmt.Errorf("no report of the old primary's own fence")
	case WaitEvidence:
		p := s.Member(old.Primary)
		if p == nil || !s.acceptsEvidence() {
			return fmt.Errorf("evidence does not count here")
		}
		for _, r := range c.Reports {
			if s.votesInAnyConfig(r.Inc) && !r.Evidence.About(old.Primary, p.Boot) {
				return fmt.Errorf("voter %s reports without evidence", s.NameOf(r.Inc))
			}
		}
		return nil
	}
	return fmt.Errorf("unknown wait %q", c.Wait)
}

// votesInAnyConfig reports whether inc votes in the confirmed configuration or in a later one.
func (s *State) votesInAnyConfig(inc Incarnation) bool {
	return slices.ContainsFunc(s.Configs, func(c VoterConfig) bool { return slices.Contains(c.Voters, inc) })
}

// applyPromoted records the promotion, if Postgres has branched off exactly where the election said. Any earlier, and it
// would have dropped commits.
func (s *State) applyPromoted(index uint64, c Promoted) (string, error) {
	e := s.Epoch()
	switch {
	case s.Phase != PhasePromoting || c.Epoch != e.Epoch || c.From != e.Primary:
		return "", fmt.Errorf("not the promoting primary")
	case c.Timeline != e.Timeline:
		return "", fmt.Errorf("timeline %d, assigned %d", c.Timeline, e.Timeline)
	case c.Switch != e.Elected.LSN:
		return "", fmt.Errorf("left the parent at %s, elected at %s", c.Switch, e.Elected.LSN)
	}
	r := &s.Epochs[len(s.Epochs)-1]
	r.Promoted = true
	r.Switch = c.Switch
	r.NextXID = c.NextXID
	s.Phase = PhasePromoted
	d := fmt.Sprintf("%s"+textOnTimeline+"%d", s.NameOf(c.From), c.Timeline)
	s.appendHistory(DecisionRecord{Index: index, Epoch: c.Epoch, What: "promoted", Detail: d})
	return d, nil
}

func (s *State) applyAdmitted(index uint64, at int64, c Admitted) (string, error) {
	if e := s.Epoch(); c.Epoch != e.Epoch || c.From != e.Primary {
		return "", fmt.Errorf("not the primary of epoch %d", e.Epoch)
	}
	if n := len(s.Epochs); n > 0 && s.Epochs[n-1].Served == 0 {
		s.Epochs[n-1].Served = at
	}
	s.appendHistory(DecisionRecord{Index: index, Epoch: c.Epoch, What: "admitted", Timings: slices.Clone(c.Timings)})
	return string(s.NameOf(c.From)), nil
}
