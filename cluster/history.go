// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"slices"
	"strings"
)

// The history is a bounded list of the cluster's decisions, for operators. Its texts are replicated state, and never
// change. Where one is the only record of a fact, FormerName and resignation.go decode it, and no other code does.

// DecisionRecord is one record of the history that `pgquorum history` shows (I10).
type DecisionRecord struct {
	Index   uint64          `json:"index"`
	Epoch   Epoch           `json:"epoch"`
	What    string          `json:"what"`
	Rule    RuleID          `json:"rule,omitempty"`
	Detail  string          `json:"detail,omitempty"`
	Timings []NamedDuration `json:"timings,omitempty"`
	At      int64           `json:"at,omitempty"`      // as in Command
	Reports []string        `json:"reports,omitempty"` // of an election: each node's position, and why it was ineligible
}

// NamedDuration is how long one step took, in milliseconds.
type NamedDuration struct {
	Name string `json:"name"`
	MS   int64  `json:"ms"`
}

func (s *State) appendHistory(d DecisionRecord) {
	s.History = append(s.History, d)
	if n := len(s.History) - historyMax; n > 0 {
		s.History = slices.Delete(s.History, 0, n)
	}
}

// PrimaryOf returns the name of an epoch's primary. Once its incarnation has left the cluster, the name is only in the
// history.
func (s *State) PrimaryOf(e EpochRecord) NodeName {
	if s.Member(e.Primary) != nil {
		return s.NameOf(e.Primary)
	}
	return cmp.Or(s.FormerName(e.Primary), s.NameOf(e.Primary))
}

// In the records of a founding, an election and a promotion, these follow the primary's name.
const (
	textFounds     = " founds the cluster "
	textLeads      = " leads epoch "
	textOnTimeline = " on timeline "
)

// FormerName returns the name of an incarnation that the history still has as the primary of any epoch, or "".
func (s *State) FormerName(inc Incarnation) NodeName {
	texts := map[string]string{"initialized": textFounds, "elect": textLeads, "promoted": textOnTimeline}
	for _, d := range s.History {
		text, names := texts[d.What]
		if !names || !slices.ContainsFunc(s.Epochs, func(e EpochRecord) bool { return e.Epoch == d.Epoch && e.Primary == inc }) {
			continue
		}
		if name, _, found := strings.Cut(d.Detail, text); found {
			return NodeName(name)
		}
	}
	return ""
}

// Describe describes why an election was held; before is the previous primary.
func (c Cause) Describe(before NodeName) string {
	b := string(before)
	switch c {
	case CauseEvidence:
		return b + "'s container died"
	case CauseLeaseLapsed:
		return b + " stopped responding"
	case CausePgDown:
		return "Postgres exited on " + b
	case CauseNoProgress:
		return b + " was running, but did not answer its clients"
	case CauseTimeout:
		return b + " did not begin to serve in time"
	case CauseSwitchover:
		return b + " handed over"
	case CauseRecovery:
		return "an operator recovered the cluster"
	case CauseOperator:
		return "an operator requested it"
	case CauseUpgrade:
		return "an operator requested an upgrade"
	case CauseUndo:
		return "an operator rolled back an upgrade"
	case CauseRestore:
		return "an operator requested a restore"
	case CauseUndoRestore:
		return "an operator undid a restore"
	}
	return string(c)
}
