// SPDX-License-Identifier: Apache-2.0

package slotguard

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// fakeServer is one node: its slots are its own, and its record is replaced by the primary's.
type fakeServer struct {
	guard  *Guard
	run    int
	slots  map[string]Kind
	record []string // nil: none
	full   bool     // no slot can be created
	fails  func() bool
	writes int
}

var errInjected = errors.New("injected")

func newFakeServer() *fakeServer {
	return &fakeServer{guard: &Guard{}, run: 1, slots: map[string]Kind{}, fails: func() bool { return false }}
}

func (s *fakeServer) Run() int { return s.run }

func (s *fakeServer) List(context.Context) (Listing, error) {
	if s.fails() {
		return Listing{}, errInjected
	}
	return Listing{Slots: maps.Clone(s.slots), Record: slices.Clone(s.record), HasRecord: s.record != nil}, nil
}

func (s *fakeServer) WriteRecord(_ context.Context, names []string) error {
	if s.fails() {
		return errInjected
	}
	s.record = append([]string{}, names...)
	s.writes++
	return nil
}

func (s *fakeServer) CreatePlaceholder(_ context.Context, name string) error {
	switch {
	case s.fails():
		return errInjected
	case s.slots[name] != 0 && s.slots[name] != Unused:
		return fmt.Errorf("%s exists", name)
	case s.full:
		return ErrNoRoom
	case s.fails():
		s.slots[name] = Unused
		return errInjected
	}
	s.slots[name] = Placeholder
	return nil
}

func (s *fakeServer) DropPlaceholder(_ context.Context, name string) error {
	if s.fails() {
		return errInjected
	}
	delete(s.slots, name)
	return nil
}

// history is a cluster with consumers that create their slots if they are missing.
type history struct {
	t       *testing.T
	rng     *rand.Rand
	nodes   []*fakeServer
	primary *fakeServer
	steps   []string

	// relied are the names whose consumers rely on having missed nothing: a round has seen their slot, and no operator has
	// dropped it or given it up.
	relied map[string]bool
	// released are the names that an operator has freed, as a round has seen.
	released map[string]bool
	blocked  int // how often a consumer has failed
}

var consumers = []string{"audit", "cdc", "search"}

func (h *history) fail(format string, args ...any) {
	h.t.Helper()
	h.t.Fatalf("%s, after %s", fmt.Sprintf(format, args...), strings.Join(h.steps, ", "))
}

// connect is the start of a consumer.
func (h *history) connect(name string) {
	switch p := h.primary; {
	case p.slots[name] == Logical:
	case p.slots[name] != 0 && h.released[name]:
		h.fail("%s is blocked, although an operator has freed its name", name)
	case p.slots[name] != 0:
		h.blocked++
	case h.relied[name]:
		h.fail("%s creates its slot again, and skips changes", name)
	default:
		p.slots[name] = Logical
		delete(h.released, name)
	}
}

// round is a round of maintenance on every node. The primary's has to name exactly its placeholders.
func (h *history) round() {
	for _, n := range h.nodes {
		if n != h.primary {
			n.record = slices.Clone(h.primary.record)
			for Release(h.t.Context(), n) != nil {
			}
		}
	}
	lost, err := h.primary.guard.Maintain(h.t.Context(), h.primary)
	if err != nil {
		return
	}
	for _, name := range consumers {
		kind := h.primary.slots[name]
		h.relied[name] = h.relied[name] || kind == Logical
		h.released[name] = kind == 0
		if slices.Contains(lost.Placed, name) != (kind == Placeholder) {
			h.fail("the status names %v of the slots %v", lost.Placed, h.primary.slots)
		}
	}
}

// elect makes a node the primary, which may be the same. It has each logical slot or not.
func (h *history) elect() {
	old, next := h.primary, h.nodes[h.rng.IntN(len(h.nodes))]
	old.run++
	if next != old {
		next.record = slices.Clone(old.record)
		for _, name := range consumers {
			if next.slots[name] == Logical {
				delete(next.slots, name)
			}
			if old.slots[name] == Logical && next.slots[name] == 0 && h.rng.IntN(2) == 0 {
				next.slots[name] = Logical
			}
		}
		if h.rng.IntN(2) == 0 { // a rewind
			clear(old.slots)
		}
	}
	if h.rng.IntN(2) == 0 { // its container has been restarted
		next.guard = &Guard{}
	}
	h.primary = next
	_, _ = next.guard.Maintain(h.t.Context(), next) // rounds also run before the admission
	if h.rng.IntN(5) == 0 {                         // it fails during its admission
		_ = next.guard.Admit(h.t.Context(), next, nil)
		h.elect()
		return
	}
	for next.guard.Admit(h.t.Context(), next, nil) != nil {
	}
}

// giveUp is a switchover with --may-lose-slots.
func (h *history) giveUp() {
	p := h.primary
	err := p.guard.GiveUp(h.t.Context(), p)
	_, _ = p.guard.Maintain(h.t.Context(), p) // one that was under way
	var given []string
	for _, name := range consumers {
		if p.slots[name] == Logical {
			given = append(given, name)
			h.relied[name] = false
			if err == nil && slices.Contains(p.record, name) {
				h.fail("%s stays in the record", name)
			}
		}
	}
	h.steps = append(h.steps, fmt.Sprint(given))
	h.elect()
}

// TestNoConsumerSkipsUnawares plays random histories, in which every call of the guard may fail. A consumer whose slot a
// round has seen never gets a new one unless an operator has agreed, however many primaries follow each other; and once
// an operator has, nothing blocks it (PROTOCOL 12.10.a, 12.10.b).
func TestNoConsumerSkipsUnawares(t *testing.T) {
	blocked := 0
	for seed := range uint64(500) {
		rng := rand.New(rand.NewPCG(seed, 0))
		h := &history{t: t, rng: rng, relied: map[string]bool{}, released: map[string]bool{}, steps: []string{fmt.Sprint("seed ", seed)}}
		for range 3 {
			n := newFakeServer()
			n.fails = func() bool { return rng.IntN(10) == 0 }
			h.nodes = append(h.nodes, n)
		}
		h.primary = h.nodes[0]
		h.elect()
		for range 60 {
			name := consumers[rng.IntN(len(consumers))]
			step := []string{"connect", "connect", "connect", "round", "round", "round", "elect", "elect", "drop", "give up"}[rng.IntN(10)]
			h.steps = append(h.steps, step+" "+name)
			switch step {
			case "connect":
				h.connect(name)
			case "round":
				h.round()
			case "elect":
				h.elect()
			case "drop":
				delete(h.primary.slots, name)
				h.relied[name] = false
			case "give up":
				h.giveUp()
			}
		}
		blocked += h.blocked
	}
	if blocked < 500 {
		t.Errorf("only %d consumers have met a placeholder, so this test shows little", blocked)
	}
}

// TestHeardSlots: what the last primary's status has named counts only if it has kept no record.
func TestHeardSlots(t *testing.T) {
	s := newFakeServer()
	if err := s.guard.Admit(t.Context(), s, []string{"cdc"}); err != nil || s.slots["cdc"] != Placeholder || !slices.Equal(s.record, []string{"cdc"}) {
		t.Errorf("without a record: %v, %v, %v", s.slots, s.record, err)
	}

	old, next := newFakeServer(), newFakeServer()
	err := old.guard.Admit(t.Context(), old, nil)
	old.slots["cdc"] = Logical
	err = errors.Join(err, old.guard.GiveUp(t.Context(), old))
	next.record = old.record
	if err = errors.Join(err, next.guard.Admit(t.Context(), next, []string{"cdc"})); err != nil || len(next.slots) > 0 {
		t.Errorf("after its loss was accepted: %v, %v", next.slots, err)
	}
}

// TestNoRoomForPlaceholder: clients get in, the status says why, and the placeholder follows when there is room.
func TestNoRoomForPlaceholder(t *testing.T) {
	s := newFakeServer()
	s.record, s.full = []string{"cdc"}, true
	err := s.guard.Admit(t.Context(), s, nil)
	lost, again := s.guard.Maintain(t.Context(), s)
	if p := lost.Problems(); errors.Join(err, again) != nil || len(p) != 1 || !strings.Contains(p[0].Remedy, "max_replication_slots") || len(s.record) != 1 {
		t.Fatalf("%+v, record %v: %v, %v", p, s.record, err, again)
	}
	s.full = false
	lost, err = s.guard.Maintain(t.Context(), s)
	if p := lost.Problems(); err != nil || s.slots["cdc"] != Placeholder || len(p) != 1 || p[0].Detail != "cdc" || strings.Contains(p[0].Public().String(), "cdc") {
		t.Errorf("%+v, slots %v: %v", p, s.slots, err)
	}
}

// TestOtherSlotsAreLeftAlone: without logical slots nothing is written, and a user's physical slot is no placeholder.
func TestOtherSlotsAreLeftAlone(t *testing.T) {
	s := newFakeServer()
	s.slots = map[string]Kind{"barman": Unused, "replica": Physical}
	err := s.guard.Admit(t.Context(), s, nil)
	lost, again := s.guard.Maintain(t.Context(), s)
	err = errors.Join(err, again, s.guard.GiveUp(t.Context(), s), Release(t.Context(), s))
	if err != nil || s.writes > 0 || len(s.slots) != 2 || len(lost.Problems()) > 0 {
		t.Errorf("%d writes, slots %v, %+v: %v", s.writes, s.slots, lost, err)
	}
}
