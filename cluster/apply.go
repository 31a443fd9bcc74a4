// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"fmt"
	"slices"
)

// The state machine that raft replicates.
//
// A command is proposed on one node's view, and committed some time later. Meanwhile the state may have changed, or the
// same command may have been committed already. So each command has a guard, which every node checks when it applies
// the entry. A command whose guard fails is rejected on all nodes alike, and changes nothing.

// Event describes the effect of an applied log entry, for the log and for the agent.
type Event struct {
	Kind   string `json:"kind"` // the command's name; "rejected" when its guard failed
	Detail string `json:"detail,omitempty"`
	Rule   RuleID `json:"rule,omitempty"`
}

// Apply applies one committed command and returns the new state; s is not modified. It is deterministic. If the
// command's guard fails, Apply returns s itself and an event of kind "rejected".
//
// The strings that it puts into State.History are replicated state: rewording one needs a new Level.
func Apply(s *State, index uint64, c Command) (*State, []Event) {
	// Level is the version of these rules that all members know. An older program would not store the time, and the
	// states would differ.
	if s.Level < LevelTimes {
		c.At = 0
	}
	next := s.Clone() // a command may fail halfway, and the copy is then thrown away
	kind, rule, detail, err := next.apply(index, c)
	err = cmp.Or(s.checkLevel(kind), err)
	if err != nil {
		return s, []Event{{Kind: "rejected", Detail: kind + ": " + err.Error(), Rule: rule}}
	}
	// The records that this entry has added to the history get its time.
	for i := len(next.History) - 1; i >= 0 && next.History[i].Index == index; i-- {
		next.History[i].At = c.At
	}
	return next, []Event{{Kind: kind, Detail: detail, Rule: rule}}
}

// promotedIn reports whether e is the current epoch, and its primary runs on its timeline. Most guards begin with this,
// because a command that was proposed in an earlier epoch rests on a view that no longer holds.
func (s *State) promotedIn(e Epoch) bool { return s.Phase == PhasePromoted && e == s.Epoch().Epoch }

// apply changes s by the one command that c holds. kind names that command in events and in commandLevels.
func (s *State) apply(index uint64, c Command) (kind string, rule RuleID, detail string, err error) {
	switch {
	// A demotion is the last decision of a cluster that takes writes.
	case s.Demoted != nil:
		return "command", "", "", fmt.Errorf("the cluster is demoted")
	case c.Demote != nil:
		detail, err = s.applyDemote(*c.Demote)
		return "demote", "", detail, err
	case c.Initialized != nil:
		detail, err = s.applyInitialized(index, *c.Initialized)
		return "initialized", "", detail, err
	case c.Register != nil:
		detail, err = s.applyRegister(index, *c.Register)
		return "register", "", detail, err
	case c.BeginElection != nil:
		detail, err = s.applyBeginElection(index, c.At, *c.BeginElection)
		return "begin_election", c.BeginElection.Rule, detail, err
	case c.Elect != nil:
		detail, err = s.applyElect(index, c.At, *c.Elect)
		return "elect", c.Elect.Rule, detail, err
	case c.Promoted != nil:
		detail, err = s.applyPromoted(index, *c.Promoted)
		return "promoted", "", detail, err
	case c.Admitted != nil:
		detail, err = s.applyAdmitted(index, c.At, *c.Admitted)
		return "admitted", "", detail, err
	case c.Resumed != nil:
		detail, err = s.applyResumed(index, c.At, *c.Resumed)
		return "resumed", "", detail, err
	case c.ChangeD != nil:
		detail, err = s.applyChangeD(index, *c.ChangeD)
		return "change_d", c.ChangeD.Rule, detail, err
	case c.RevertD != nil:
		detail, err = s.applyRevertD(*c.RevertD)
		return "revert_d", c.RevertD.Rule, detail, err
	case c.MergeD != nil:
		detail, err = s.applyMergeD(index, *c.MergeD)
		return "merge_d", c.MergeD.Rule, detail, err
	case c.SettleD != nil:
		detail, err = s.applySettleD(index, *c.SettleD)
		return "settle_d", "", detail, err
	case c.ConfirmVoters != nil:
		err = s.applyConfirmVoters(*c.ConfirmVoters)
		return "confirm_voters", "", "", err
	case c.SetLease != nil:
		detail, err = s.applySetLease(index, *c.SetLease)
		return "set_lease", c.SetLease.Rule, detail, err
	case c.Pause != nil:
		s.Paused = c.Pause.Paused
		return "pause", "", fmt.Sprint(s.Paused), nil
	case c.OrderName != nil:
		detail, err = s.applyNameRequest(index, *c.OrderName)
		return "order_name", "", detail, err
	case c.FinishUpgrade != nil:
		detail, err = s.applyFinishUpgrade(index, *c.FinishUpgrade)
		return "finish_upgrade", "", detail, err
	case c.ClaimArchive != nil:
		return "claim_archive", "", c.ClaimArchive.Target, s.applyClaimArchive(*c.ClaimArchive)
	case c.MoveArchive != nil:
		detail, err = s.applyMoveArchive(*c.MoveArchive)
		return "move_archive", "", detail, err
	case c.ChangeConfig != nil:
		detail, err = s.applyChangeConfig(c.At, *c.ChangeConfig)
		return "change_config", "", detail, err
	case c.Restart != nil:
		detail, err = s.applyRestartStep(index, *c.Restart)
		return "restart", c.Restart.Rule, detail, err
	case c.Schedule != nil:
		detail, err = s.applySchedule(index, *c.Schedule)
		return "schedule", "", detail, err
	case c.RotateKeys != nil:
		detail, err = s.applyRotateKeys(index, *c.RotateKeys)
		return "rotate_keys", "", detail, err
	}
	return "unknown", "", "", fmt.Errorf("no command of this version")
}

// applyInitialized begins the first epoch, without an election: the founder has the only data.
func (s *State) applyInitialized(index uint64, c Initialized) (string, error) {
	if s.Phase != PhaseBlank {
		return "", fmt.Errorf("phase is %s", s.Phase)
	}
	if c.From != s.Founder {
		return "", fmt.Errorf("%s is not the founder", s.NameOf(c.From))
	}
	if c.System == 0 || c.Timeline == 0 {
		return "", fmt.Errorf("no system identifier or timeline")
	}
	s.System, s.Base = c.System, slices.Clone(c.Base)
	s.Epochs = append(s.Epochs, EpochRecord{Epoch: 1, Primary: c.From, Timeline: c.Timeline, Index: index, Promoted: true})
	s.HighestTL = max(s.HighestTL, c.Timeline)
	s.Phase = PhasePromoted
	d := fmt.Sprintf("%s"+textFounds+"on timeline %d", s.NameOf(c.From), c.Timeline)
	s.appendHistory(DecisionRecord{Index: index, Epoch: 1, What: "initialized", Detail: d})
	return d, nil
}
