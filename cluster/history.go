// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"slices"
	"strings"
)

// The history is a bounded list of the cluster's decisions, for operators. Its texts are replicated state, and do not
// change within a level. That is why some functions here can match on them.
//
// A level is a version of the rules by which all nodes apply the log. An epoch is the term of one primary, and an
// incarnation identifies a node's volume.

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

// FormerName returns the name of an incarnation that the history still has as the primary of any epoch, or "".
func (s *State) FormerName(inc Incarnation) NodeName {
	// These records begin with the primary's name, which this text follows.
	texts := map[string]string{"initialized": " founds the cluster ", "elect": " leads epoch ", "promoted": " on timeline "}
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

// Reasons that a primary gives when it resigns. They are stored in the history, where WhyElected matches on them.
const (
	LostLease    = "it lost its lease, and so it stopped its Postgres (most nodes were away, or out of reach, or a machine was overloaded)"
	OutOfMemory  = "out of memory: the kernel's OOM killer ended a process of Postgres"
	HandedOver   = "handed over: "       // followed by the reason
	StartedAgain = "was started again: " // followed by why it cannot continue
)

// WhyElected describes why an epoch began. It prefers the old primary's own reason, while the history still has it.
func (s *State) WhyElected(epoch Epoch, c Cause, before NodeName) string {
	for _, d := range s.History {
		if d.Epoch != epoch || d.What != "begin_election" {
			continue
		}
		reason := strings.TrimPrefix(d.Detail, string(c)+": "+string(before)+": ")
		switch {
		case strings.HasPrefix(reason, HandedOver), strings.HasPrefix(reason, StartedAgain):
			return string(before) + " " + reason
		case reason == OutOfMemory:
			return string(before) + " ran " + OutOfMemory
		case reason == LostLease:
			return string(before) + " had lost the majority, or was overloaded"
		default:
			return c.Describe(before)
		}
	}
	if c == CausePgDown { // the cause does not tell a crash from a lost lease or a restart of the node
		return "Postgres was down on " + string(before)
	}
	return c.Describe(before)
}
