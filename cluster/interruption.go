// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// Interruption is an outage that ended without an election: the same primary served again. It is only for the history.
type Interruption struct {
	Index  uint64            `json:"index"` // of its entry
	Epoch  Epoch             `json:"epoch"`
	Cause  InterruptionCause `json:"cause"`
	Down   int64             `json:"down,omitempty"` // in Unix ms; zero: unknown
	Served int64             `json:"served"`
}

// InterruptionCause is what the primary did during an Interruption.
type InterruptionCause string

// The causes.
const (
	NodeRestarted     InterruptionCause = "node"
	PostgresRestarted InterruptionCause = "postgres"
	LeaseLapsed       InterruptionCause = "lease"
)

// textGatewayGone begins the cause of GatewayGone. It is replicated state, and never changes.
const textGatewayGone = "lost the gateway "

// GatewayGone is the cause of an Interruption for one gateway's clients alone (PROTOCOL 16.55). It is a sentence, which a
// node that does not know this cause shows as it is.
func GatewayGone(name string, sessions int) InterruptionCause {
	const longestName = 64
	return InterruptionCause(fmt.Sprintf(textGatewayGone+"%.*s, and ended %d of its sessions", longestName, name, sessions))
}

// IsOutage reports whether the primary has stopped serving.
func (c InterruptionCause) IsOutage() bool { return !strings.HasPrefix(string(c), textGatewayGone) }

// Describe describes the cause for an operator.
func (c InterruptionCause) Describe(primary NodeName) string {
	switch c {
	case NodeRestarted:
		return string(primary) + "'s container was restarted"
	case PostgresRestarted:
		return "Postgres was restarted on " + string(primary)
	case LeaseLapsed:
		return string(primary) + " had lost the majority, or was overloaded"
	}
	return string(c)
}

// Resumed records an Interruption. It is rejected unless After is LastInterruption, so it may be repeated.
type Resumed struct {
	After uint64            `json:"after"`
	Epoch Epoch             `json:"epoch"`
	Cause InterruptionCause `json:"cause"`
	ForMS int64             `json:"for_ms,omitempty"` // zero: unknown
	AgoMS int64             `json:"ago_ms,omitempty"` // how long before Command.At it ended
}

const interruptionsMax = 32

// LastInterruption is the Index of the last Interruption, or zero.
func (s *State) LastInterruption() uint64 {
	if len(s.Interruptions) == 0 {
		return 0
	}
	return s.Interruptions[len(s.Interruptions)-1].Index
}

func (s *State) applyResumed(index uint64, at int64, c Resumed) (string, error) {
	switch {
	case c.Epoch != s.Epoch().Epoch:
		return "", fmt.Errorf("epoch %d is not the current one", c.Epoch)
	case c.After != s.LastInterruption():
		return "", fmt.Errorf("it follows entry %d, and the last interruption was entry %d", c.After, s.LastInterruption())
	}
	i := Interruption{Index: index, Epoch: c.Epoch, Cause: c.Cause, Served: at - c.AgoMS}
	if c.ForMS > 0 {
		i.Down = i.Served - c.ForMS
	}
	tooMany := max(0, len(s.Interruptions)+1-interruptionsMax)
	s.Interruptions = append(slices.Clone(s.Interruptions[tooMany:]), i)
	return c.Cause.Describe(s.NameOf(s.Primary())), nil
}
