// SPDX-License-Identifier: Apache-2.0

package procfs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/poll"
)

// A failover relies on having ended every session, or every WAL receiver, that was started before some moment. They are
// found in /proc by their "title", the command line that ps shows, which works even if Postgres answers no query.
//
// A child that has just been forked has no title yet, or only a part of one, and may still become such a process. So it
// stays a target until its title is "settled", that is known to be complete, and shows that it is something else.

const (
	pollInterval = 500 * time.Microsecond
	// A backend blocked on sending its FATAL message to a full socket needs another SIGTERM.
	resignalInterval = 20 * time.Millisecond
	// A new child sets its title within microseconds. One that has none after this is terminated too; an immediate
	// SIGTERM might hit an essential auxiliary process.
	untitledGrace = 2 * time.Millisecond
	// An emulator first has to translate the child's code.
	emulatedGrace = time.Second
)

// ErrNoPostmaster means that the postmaster has died, so its children were reparented and cannot be identified. Only
// killing every process of this Postgres stops them.
var ErrNoPostmaster = errors.New("postmaster is gone")

// Terminator terminates children of a postmaster with SIGTERM: those selected by title, and untitled ones, which may be
// anything. It never escalates to SIGKILL by itself, because that would crash Postgres.
type Terminator struct {
	Ended    int // how many were sent SIGTERM
	Untitled int // how many of these had no title

	Exempt func(Process) bool // Add leaves these alone, by PID and title; may be nil

	wanted   func(title string) bool
	snapshot *snapshot
	targets  []target
	grace    time.Duration // how long a child may stay untitled; set by Add
}

// target is a living child that is selected, or not yet known to be exempt.
type target struct {
	Process
	wanted bool
	added  time.Time
	signal time.Time // the last SIGTERM; zero: none yet
}

// NewTerminator returns a Terminator for the children whose titles wanted selects. The caller must close it.
func NewTerminator(postmaster int, wanted func(title string) bool) *Terminator {
	e := &Terminator{wanted: wanted, snapshot: &snapshot{reader: NewReader(), parent: postmaster, known: map[int]snapshotEntry{}, titles: map[int]string{}}}
	e.snapshot.ignores = func(p Process) bool { return !wanted(p.Title) || (e.Exempt != nil && e.Exempt(p)) }
	return e
}

// Close releases the pidfds. Only WaitExited and Kill may be called afterwards.
func (e *Terminator) Close() { e.snapshot.close() }

// Prefetch reads /proc ahead of time, to make the next Add faster.
func (e *Terminator) Prefetch() error {
	_, err := e.snapshot.children()
	return err
}

// Add lists the children once, and adds those to be terminated. A wanted child that was started before the call is
// among them, unless it has exited.
func (e *Terminator) Add() error {
	now := time.Now()
	begin, err := Now()
	if err != nil {
		return err
	}
	children, err := e.snapshot.children()
	if err != nil {
		return err
	}
	// A dead postmaster's children are reparented, so the listing is complete only if it is still alive afterwards.
	if pm, ok := e.snapshot.reader.Stat(e.snapshot.parent); !ok || pm.Dead() {
		return ErrNoPostmaster
	}
	e.grace = untitledGrace
	if e.snapshot.reader.emulatedPostmaster(e.snapshot.parent) != nil {
		e.grace = emulatedGrace
	}
	for _, c := range children {
		if e.Exempt != nil && e.Exempt(c) {
			continue
		}
		settled := TitleComplete(c.Title) || e.snapshot.reader.TitleSettled(&c)
		wanted := e.wanted(c.Title)
		// A child that started after the call began has seen whatever the caller changed before it.
		if (settled && !wanted) || c.Dead() || c.Start > begin || e.has(c) {
			continue
		}
		e.targets = append(e.targets, target{Process: c, wanted: wanted, added: now})
	}
	return nil
}

func (e *Terminator) has(p Process) bool {
	return slices.ContainsFunc(e.targets, func(t target) bool { return t.PID == p.PID && t.Start == p.Start })
}

// WaitSignalled returns when every target has been sent SIGTERM.
func (e *Terminator) WaitSignalled(ctx context.Context) error {
	return e.waitUntil(ctx, func(t target) bool { return !t.signal.IsZero() })
}

// WaitExited returns when every target has exited.
func (e *Terminator) WaitExited(ctx context.Context) error {
	return e.waitUntil(ctx, func(target) bool { return false })
}

// waitUntil polls until every remaining target satisfies done.
func (e *Terminator) waitUntil(ctx context.Context, done func(target) bool) error {
	for pace := poll.Begin(pollInterval); ; {
		if err := e.step(); err != nil {
			return err
		}
		i := slices.IndexFunc(e.targets, func(t target) bool { return !done(t) })
		if i < 0 {
			return nil
		}
		if !pace.Next(ctx) {
			return fmt.Errorf("process %d %q: %w", e.targets[i].PID, e.targets[i].Title, ctx.Err())
		}
	}
}

// step checks every remaining target first and signals them afterwards, because exiting processes would take the CPU
// from the scan.
func (e *Terminator) step() error {
	now, r := time.Now(), e.snapshot.reader
	var due []Process
	left := e.targets[:0]
	for _, t := range e.targets {
		first := t.signal.IsZero()
		if (!first || !t.wanted) && !r.Alive(t.Process) {
			continue
		}
		if !t.wanted {
			settled := r.TitleSettled(&t.Process)
			t.wanted = e.wanted(t.Title)
			if settled && !t.wanted {
				continue // its title is final, and exempts it
			}
		}
		// A child with a partial title is only waited for: it may be an essential auxiliary process.
		untitled := !t.wanted && Classify(t.Title) == KindUntitled && now.Sub(t.added) >= e.grace
		if (t.wanted || untitled) && now.Sub(t.signal) >= resignalInterval {
			if first {
				e.Ended++
			}
			if first && untitled {
				e.Untitled++
			}
			t.signal = now
			due = append(due, t.Process)
		}
		left = append(left, t)
	}
	e.targets = left
	return e.snapshot.signal(due, unix.SIGTERM)
}

// Kill sends SIGKILL to the remaining targets, which crashes Postgres. An untitled process is most likely a client that
// has sent no startup packet, and exits after authentication_timeout. Set untitled only after waiting longer than that.
func (e *Terminator) Kill(untitled bool) error {
	for _, t := range e.targets {
		if !untitled && Classify(t.Title) == KindUntitled {
			continue
		}
		if err := e.snapshot.reader.Signal(t.Process, unix.SIGKILL); err != nil {
			return err
		}
	}
	return nil
}
