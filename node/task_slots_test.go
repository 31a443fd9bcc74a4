// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/agent"
)

func (*fakePG) GuardLostSlots(context.Context, []string) error { return nil }
func (p *fakePG) GiveUpSlots(context.Context) error            { return p.record("give up slots") }

// unguardedPG cannot create placeholders.
type unguardedPG struct {
	fakePG
	heard []string
}

func (p *unguardedPG) GuardLostSlots(_ context.Context, heard []string) error {
	p.heard = heard
	return errors.New("no placeholder")
}

// TestNoAdmissionWithoutPlaceholders: a consumer that got in first would create its lost slot again (PROTOCOL 12.10.a).
func TestNoAdmissionWithoutPlaceholders(t *testing.T) {
	p := &unguardedPG{}
	s := newTestShell(t, &p.fakePG)
	s.n.server.pg = p
	_, err := s.Work(t.Context(), agent.Task{Kind: agent.TaskAdmit, Slots: []string{"cdc"}}, nil)
	if err == nil || slices.Contains(p.calls, "open gate") || !slices.Equal(p.heard, []string{"cdc"}) {
		t.Errorf("did %q for %v: %v", p.calls, p.heard, err)
	}
}

// TestSlotsAreGivenUpBeforeTheStop: that happens only on command, and its failure stops nothing (PROTOCOL 12.10.b).
func TestSlotsAreGivenUpBeforeTheStop(t *testing.T) {
	for _, kind := range []agent.TaskKind{agent.TaskSwitchover, agent.TaskStop} {
		for accepted, want := range map[bool][]string{false: {"stop"}, true: {"give up slots", "stop"}} {
			p := &fakePG{fails: "give up slots"}
			_, err := newTestShell(t, p).Work(t.Context(), agent.Task{Kind: kind, GiveUpSlots: accepted}, nil)
			if err != nil || !slices.Equal(p.calls[:len(want)], want) {
				t.Errorf("%s did %q, want %q first: %v", kind, p.calls, want, err)
			}
		}
	}
}
