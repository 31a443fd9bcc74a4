// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"slices"
	"strings"
)

// Decided is one decision in the history that operators can read (I10).
type Decided struct {
	Index   uint64          `json:"index"`
	Epoch   Epoch           `json:"epoch"`
	What    string          `json:"what"`
	Rule    RuleID          `json:"rule,omitempty"`
	Detail  string          `json:"detail,omitempty"`
	Timings []NamedDuration `json:"timings,omitempty"`
	At      int64           `json:"at,omitempty"`      // as in Command
	Reports []string        `json:"reports,omitempty"` // of an election: what each node had, and why it could not win
}

// NamedDuration is how long one step took, in milliseconds.
type NamedDuration struct {
	Name string `json:"name"`
	MS   int64  `json:"ms"`
}

func (s *State) appendHistory(d Decided) {
	s.History = append(s.History, d)
	if n := len(s.History) - historyMax; n > 0 {
		s.History = slices.Delete(s.History, 0, n)
	}
}

// PrimaryOf is the name of an epoch's primary. Once its volume is no member any more, only the history has it.
func (s *State) PrimaryOf(e EpochRecord) NodeName {
	for _, d := range s.History {
		for _, text := range []string{" leads epoch ", " founds the cluster "} {
			if name, _, found := strings.Cut(d.Detail, text); found && d.Epoch == e.Epoch && s.Member(e.Primary) == nil {
				return NodeName(name)
			}
		}
	}
	return s.NameOf(e.Primary)
}

// Because says in words why an election was held; before is the primary until then.
func (c Cause) Because(before NodeName) string {
	b := string(before)
	switch c {
	case CauseEvidence:
		return b + "'s container died"
	case CauseLeaseLapsed:
		return b + " was not heard any more"
	case CausePgDown:
		return "Postgres ended on " + b
	case CauseNoProgress:
		return b + " was running, but did not answer its clients"
	case CauseTimeout:
		return b + " did not begin to serve in time"
	case CauseSwitchover:
		return b + " handed over"
	case CauseRecovery:
		return "an operator recovered the cluster"
	case CauseOperator:
		return "an operator ordered it"
	case CauseUpgrade:
		return "an operator ordered an upgrade"
	case CauseUndo:
		return "an operator undid an upgrade"
	}
	return string(c)
}

// What a primary says when it gives up its epoch.
const (
	LostLease    = "it lost its lease, and so it stopped its Postgres (most nodes were away, or out of reach, or a machine was overloaded)"
	OutOfMemory  = "out of memory: the kernel's OOM killer ended a process of Postgres"
	HandedOver   = "handed over: "       // and why
	StartedAgain = "was started again: " // and why it cannot go on
)

// WhyElected says in words why an epoch began. While the history has what the old primary said, that is more than the cause tells.
func (s *State) WhyElected(epoch Epoch, c Cause, before NodeName) string {
	for _, d := range s.History {
		switch said := strings.TrimPrefix(d.Detail, string(c)+": "+string(before)+": "); {
		case d.Epoch != epoch || d.What != "begin_election":
		case strings.HasPrefix(said, HandedOver), strings.HasPrefix(said, StartedAgain):
			return string(before) + " " + said
		case said == OutOfMemory:
			return string(before) + " ran " + OutOfMemory
		case said == LostLease:
			return string(before) + " had lost the majority, or was overloaded"
		}
	}
	return c.Because(before)
}
