// SPDX-License-Identifier: Apache-2.0

package slotguard

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
)

// Kind is what a slot is to the guard. The zero value is a slot that does not exist.
type Kind uint8

// The kinds.
const (
	Logical     Kind = iota + 1 // one with which a consumer goes on
	Placeholder                 // one that CreatePlaceholder has made
	Unused                      // another physical slot that has never retained WAL, as after an interrupted CreatePlaceholder
	Physical                    // any other
)

// Listing is what a server has at one moment.
type Listing struct {
	Slots     map[string]Kind // without the temporary ones, and those that last only while a table is copied
	Record    []string        // sorted
	HasRecord bool            // one has been written, though it may be empty now
}

// ErrNoRoom is the error of a placeholder that cannot be created, because all slots are taken or the disk is full.
var ErrNoRoom = errors.New("no room for another replication slot")

// Server is one run of Postgres.
type Server interface {
	Run() int // differs from that of earlier runs, and is not zero
	List(ctx context.Context) (Listing, error)
	WriteRecord(ctx context.Context, names []string) error
	CreatePlaceholder(ctx context.Context, name string) error // or makes one of an Unused slot
	DropPlaceholder(ctx context.Context, name string) error
}

// Guard keeps the record and the placeholders of one node. The zero value is ready for use.
type Guard struct {
	mu sync.Mutex // held during I/O, so that no round writes the record again after GiveUp

	// admitted is the run in which all placeholders have been seen to. Only in that run does a missing slot mean that
	// somebody has dropped it, so only then may the record change. Zero: there is none.
	admitted int
	unplaced []string // lost slots for whose placeholders that run has had no free slot
}

// Admit creates the placeholders on a primary that is about to admit clients. heard are the slots of the last primary that
// this one lacks, by that primary's status. They count only without a record, as after a version that keeps none.
func (g *Guard) Admit(ctx context.Context, s Server, heard []string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	run := s.Run()
	l, err := s.List(ctx)
	if err != nil {
		return err
	}
	lost := l.Record
	if !l.HasRecord {
		lost = slices.Concat(heard, l.named(Placeholder))
	}
	lost = filter(lost, func(name string) bool { return l.Slots[name] != Logical && l.Slots[name] != Physical })
	// These are from an earlier time as primary, and an operator has dropped them on a later one.
	obsolete := filter(l.named(Placeholder), func(name string) bool { return !slices.Contains(lost, name) })
	if err := drop(ctx, s, obsolete); err != nil {
		return err
	}
	if g.unplaced, err = place(ctx, s, l, lost); err != nil {
		return err
	}
	// Clients wait for the record only if nothing else tells of the placeholders. Otherwise Maintain writes it.
	err = updateRecord(ctx, s, l, l.named(Logical), lost)
	if err != nil && !l.HasRecord && len(lost) > 0 {
		return err
	}
	g.admitted = run
	return nil
}

// Maintain brings a primary's record up to date, and returns the lost slots that no operator has dealt with.
func (g *Guard) Maintain(ctx context.Context, s Server) (Lost, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l, err := s.List(ctx)
	if err != nil {
		return Lost{}, err
	}
	if g.admitted != s.Run() {
		return Lost{Placed: l.named(Placeholder)}, nil
	}
	lost := filter(g.unplaced, func(name string) bool { return l.Slots[name] == 0 || l.Slots[name] == Unused })
	unplaced, err := place(ctx, s, l, lost)
	if err != nil {
		return Lost{}, err
	}
	g.unplaced = unplaced
	lost = slices.Concat(l.named(Placeholder), lost)
	placed := filter(lost, func(name string) bool { return !slices.Contains(unplaced, name) })
	return Lost{Placed: placed, Unplaced: unplaced}, updateRecord(ctx, s, l, l.named(Logical), lost)
}

// GiveUp takes the logical slots out of the record of a primary that is about to stop, because an operator has accepted
// their loss. The next primary records those that it has. Slots that were lost before stay in the record.
func (g *Guard) GiveUp(ctx context.Context, s Server) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.admitted != s.Run() {
		return nil
	}
	g.admitted = 0
	l, err := s.List(ctx)
	if err != nil {
		return err
	}
	if !l.HasRecord && len(l.named(Logical)) > 0 { // or the next primary would go by what it has heard
		return s.WriteRecord(ctx, nil)
	}
	return updateRecord(ctx, s, l, l.named(Placeholder), g.unplaced)
}

// Release drops the placeholders that a standby has left from its time as primary. Postgres would not copy a slot of the
// same name, and Admit creates them again.
func Release(ctx context.Context, s Server) error {
	l, err := s.List(ctx)
	if err != nil {
		return err
	}
	return drop(ctx, s, l.named(Placeholder))
}

func drop(ctx context.Context, s Server, names []string) (err error) {
	for _, name := range names {
		err = errors.Join(err, s.DropPlaceholder(ctx, name))
	}
	return err
}

// place creates the placeholders that are missing, and returns the names for which no slot is free.
func place(ctx context.Context, s Server, l Listing, names []string) (unplaced []string, err error) {
	for _, name := range names {
		if l.Slots[name] == Placeholder {
			continue
		}
		switch err := s.CreatePlaceholder(ctx, name); {
		case errors.Is(err, ErrNoRoom):
			unplaced = append(unplaced, name)
		case err != nil:
			return nil, err
		}
	}
	return unplaced, nil
}

// updateRecord makes the record list these names. It writes nothing if it does already.
func updateRecord(ctx context.Context, s Server, l Listing, lists ...[]string) error {
	names := slices.Concat(lists...)
	slices.Sort(names)
	names = slices.Compact(names)
	if slices.Equal(names, l.Record) {
		return nil
	}
	return s.WriteRecord(ctx, names)
}

// named returns the names of the slots of a kind, sorted.
func (l Listing) named(kind Kind) []string {
	return filter(slices.Sorted(maps.Keys(l.Slots)), func(name string) bool { return l.Slots[name] == kind })
}

func filter(names []string, keep func(string) bool) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !keep(name) })
}

// Lost are the lost slots of a primary.
type Lost struct {
	Placed   []string // they have a placeholder
	Unplaced []string // no slot is free for one, nor for a new slot of the consumer's
}

const guide = " (docs/guides/replicate.md#resynchronize-after-losing-a-slot)"

// Problems names the way on.
func (l Lost) Problems() (list cluster.Problems) {
	add := func(names []string, remedy string) {
		if len(names) > 0 {
			list = append(list, cluster.Problem{
				Code: "slot_lost", Severity: cluster.SeverityError,
				Summary: "a logical slot was lost, and its consumer fails so that it skips no changes",
				Detail:  strings.Join(names, ", "), Remedy: remedy + guide,
			})
		}
	}
	add(l.Placed, "Have the consumer begin with a new snapshot, and free the name with SELECT pg_catalog.pg_drop_replication_slot('NAME')")
	add(l.Unplaced, "No slot can be created: have the consumer begin with a new snapshot, and then raise max_replication_slots or free disk space")
	return list
}
