// SPDX-License-Identifier: Apache-2.0

package cluster

import "strings"

// A primary that resigns gives a reason, which the history stores only as text: "CAUSE: NODE: REASON". This file has
// the words of those reasons, and decodes them.

const whatBeginElection = "begin_election"

// The reasons. They are stored, so they never change.
const (
	LostLease    = "it lost its lease, and so it stopped its Postgres (most nodes were away, or out of reach, or a machine was overloaded)"
	OutOfMemory  = "out of memory: the kernel's OOM killer ended a process of Postgres"
	StartedAgain = "was started again: " // followed by why it cannot continue
	HandedOver   = "handed over: "       // followed by why, such as one of these:

	WasSlow        = "it was slow"                      // PROTOCOL 26.6; the figures follow
	WasUnreachable = "nobody could connect to its port" // PROTOCOL 10.8
)

// Resignation is the kind of reason for which a primary has ended its epoch.
type Resignation int

// The kinds.
const (
	ResignationUnknown Resignation = iota // the history no longer has the election
	ResignationOther                      // it did not resign, or the election's cause says it all
	ResignationLostLease
	ResignationOutOfMemory
	ResignationStartedAgain
	ResignationHandover // for another reason than the next two
	ResignationSlow
	ResignationUnreachable
)

// resignations has the words with which each kind of reason begins. The first match counts.
var resignations = []struct {
	kind  Resignation
	words string
}{
	{ResignationLostLease, LostLease},
	{ResignationOutOfMemory, OutOfMemory},
	{ResignationStartedAgain, StartedAgain},
	{ResignationSlow, HandedOver + WasSlow},
	{ResignationUnreachable, HandedOver + WasUnreachable},
	{ResignationHandover, HandedOver},
}

// ResignationBefore returns why the primary before an epoch has resigned.
func (s *State) ResignationBefore(e Epoch) Resignation {
	kind, _ := s.resignationBefore(e)
	return kind
}

func (s *State) resignationBefore(e Epoch) (kind Resignation, reason string) {
	for _, d := range s.History {
		if d.Epoch != e || d.What != whatBeginElection {
			continue
		}
		_, rest, _ := strings.Cut(d.Detail, ": ")
		_, reason, _ = strings.Cut(rest, ": ")
		for _, r := range resignations {
			if strings.HasPrefix(reason, r.words) {
				return r.kind, reason
			}
		}
		return ResignationOther, ""
	}
	return ResignationUnknown, ""
}

// WhyElected describes why an epoch began. It prefers the old primary's own reason, while the history still has it.
func (s *State) WhyElected(epoch Epoch, c Cause, before NodeName) string {
	switch kind, reason := s.resignationBefore(epoch); kind {
	case ResignationStartedAgain, ResignationHandover, ResignationSlow, ResignationUnreachable:
		return string(before) + " " + reason
	case ResignationOutOfMemory:
		return string(before) + " ran " + OutOfMemory
	case ResignationLostLease:
		return string(before) + " had lost the majority, or was overloaded"
	case ResignationUnknown:
		if c == CausePgDown { // the cause does not tell a crash from a lost lease or a restart of the node
			return "Postgres was down on " + string(before)
		}
	case ResignationOther:
	}
	return c.Describe(before)
}

// ReportedCause returns the cause of an epoch's election as users are told it. A slow or unreachable primary hands over
// with CausePgDown only so that the election does not wait for it.
func (s *State) ReportedCause(e Epoch, stored Cause) Cause {
	if stored != CausePgDown {
		return stored
	}
	if kind := s.ResignationBefore(e); kind == ResignationSlow || kind == ResignationUnreachable {
		return CauseSwitchover
	}
	return stored
}

// ReportedDetail returns the text of a record, with the ReportedCause in place of the stored one.
func (s *State) ReportedDetail(d DecisionRecord) string {
	stored, rest, found := strings.Cut(d.Detail, ": ")
	if d.What != whatBeginElection || !found {
		return d.Detail
	}
	return string(s.ReportedCause(d.Epoch, Cause(stored))) + ": " + rest
}
