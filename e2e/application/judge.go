// SPDX-License-Identifier: Apache-2.0

package application

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// keys is a set of the numbers that name attempts, rows and notifications.
type keys map[int64]bool

// attempt is one piece of work, which has ended.
type attempt struct {
	instance   string
	work       Work
	key        int64 // no other attempt has it; the row and the notification of this one do
	term       int64 // of a Lead: the key of the attempt with which its session got the lock
	sent, done time.Time
	err        error
}

// survivor is an instance that still ran at the end of a round.
type survivor struct {
	started time.Time // its LISTEN was answered before this
	heard   keys
}

// round is all that the judge knows about the time between two verdicts.
type round struct {
	began     time.Time
	attempts  []attempt           // of all instances, in the order in which they ended
	survivors map[string]survivor // by name
	// before and after are the rows of each work's table. They were read after the last attempt of the previous round, and of this one.
	before, after map[Work]keys
}

// Kind is a kind of fault.
type Kind string

// The kinds of faults. Only the instances that still run report errors and missed notifications, because the others' machines went down.
// What those have acknowledged counts all the same, and so does their work as the leader.
const (
	Error              Kind = "error"
	MissedNotification Kind = "missed notification"
	SecondLeader       Kind = "second leader"
	LostRow            Kind = "lost row"
	LostUnloggedRow    Kind = "lost unlogged row"
	LostAsyncRow       Kind = "lost asynchronous commit"
)

// Kinds has every kind.
var Kinds = []Kind{Error, MissedNotification, SecondLeader, LostRow, LostUnloggedRow, LostAsyncRow}

// Verdict is the judgement of a round.
type Verdict struct {
	Faults map[Kind][]error // has only the kinds that occurred. Each Error is a Failure
	// Pauses has the longest time without a success, on the instance that waited longest. That of Lead is the longest time without a leader.
	Pauses map[Work]time.Duration
	// FalseBelief is the longest time for which a former leader had no error yet, although the next one had the lock.
	FalseBelief time.Duration
}

// Failure is an attempt of a surviving instance that has ended in an error.
type Failure struct{ attempt }

func (f Failure) Error() string {
	return fmt.Sprintf("%s to %s, %s of %s: %v", clock(f.sent), clock(f.done), f.work, f.instance, f.err)
}

// Unwrap returns the driver's error.
func (f Failure) Unwrap() error { return f.err }

// Sent is when the attempt began.
func (f Failure) Sent() time.Time { return f.sent }

// String counts the faults of each kind. It shows the first few, and of errors the first few with each cause.
func (v Verdict) String() string {
	const few = 3
	var text strings.Builder
	for _, kind := range Kinds {
		if len(v.Faults[kind]) == 0 {
			continue
		}
		fmt.Fprintf(&text, "%s: %d\n", kind, len(v.Faults[kind]))
		seen := map[string]int{}
		for _, fault := range v.Faults[kind] {
			cause := fmt.Sprint(errors.Unwrap(fault))
			seen[cause]++
			if seen[cause] <= few {
				fmt.Fprintf(&text, "  %v\n", fault)
			}
		}
	}
	return text.String()
}

func (r round) judge() Verdict {
	faults := map[Kind][]error{Error: r.failures(), MissedNotification: r.missedNotifications(), SecondLeader: r.secondLeaders()}
	for _, t := range tables {
		faults[t.loss] = append(faults[t.loss], r.lostRows(t)...)
	}
	maps.DeleteFunc(faults, func(_ Kind, found []error) bool { return len(found) == 0 })

	pauses := map[Work]time.Duration{Lead: longestGap(r.began, r.successes(Lead))}
	for _, work := range steadyWork {
		pauses[work] = r.longestPause(work)
	}
	return Verdict{Faults: faults, Pauses: pauses, FalseBelief: r.falseBelief()}
}

func (r round) successes(work Work) []attempt {
	return slices.DeleteFunc(slices.Clone(r.attempts), func(a attempt) bool { return a.work != work || a.err != nil })
}

func clock(t time.Time) string { return t.UTC().Format("15:04:05.000") }

func (r round) failures() (found []error) {
	for _, a := range r.attempts {
		_, survived := r.survivors[a.instance]
		if survived && a.err != nil {
			found = append(found, Failure{a})
		}
	}
	return found
}

// missedNotifications also counts those that an instance has missed between two sessions.
func (r round) missedNotifications() (found []error) {
	names := slices.Sorted(maps.Keys(r.survivors))
	for _, order := range r.successes(Order) {
		for _, name := range names {
			listener := r.survivors[name]
			if order.sent.After(listener.started) && !listener.heard[order.key] {
				found = append(found, fmt.Errorf("%s has not heard of order %d, which %s had placed by %s", name, order.key, order.instance, clock(order.done)))
			}
		}
	}
	return found
}

// term is the time in which one session has worked as the leader.
type term struct{ first, last attempt }

// mayPrecede reports whether the server can have run all of this term's statements before any of the other's.
func (t term) mayPrecede(other term) bool { return !t.last.sent.After(other.first.done) }

func (t term) String() string {
	return fmt.Sprintf("%s from %s to %s", t.first.instance, clock(t.first.done), clock(t.last.sent))
}

func (r round) secondLeaders() (found []error) {
	var terms []term
	for _, a := range r.successes(Lead) {
		i := slices.IndexFunc(terms, func(t term) bool { return t.first.term == a.term })
		if i < 0 {
			terms = append(terms, term{first: a, last: a})
		} else {
			terms[i].last = a
		}
	}
	for i, later := range terms {
		for _, earlier := range terms[:i] {
			if !earlier.mayPrecede(later) && !later.mayPrecede(earlier) {
				found = append(found, fmt.Errorf("%s, and %s", earlier, later))
			}
		}
	}
	return found
}

// falseBelief looks at the error that has ended each term, and at the first success of a later term.
func (r round) falseBelief() (longest time.Duration) {
	leads := r.successes(Lead)
	for _, ending := range r.attempts {
		if ending.work != Lead || ending.err == nil {
			continue
		}
		lastOwn := -1
		for i, a := range leads {
			if a.term == ending.term {
				lastOwn = i
			}
		}
		if lastOwn >= 0 && lastOwn+1 < len(leads) {
			longest = max(longest, ending.done.Sub(leads[lastOwn+1].done))
		}
	}
	return longest
}

// lostRows includes the rows of earlier rounds, unless they were missing then already.
func (r round) lostRows(t table) (found []error) {
	due := keys{}
	maps.Copy(due, r.before[t.work])
	for _, a := range r.successes(t.work) {
		due[a.key] = true
	}
	for _, key := range slices.Sorted(maps.Keys(due)) {
		if !r.after[t.work][key] {
			found = append(found, fmt.Errorf("row %d of %s", key, t.name))
		}
	}
	return found
}

func (r round) longestPause(work Work) (longest time.Duration) {
	for name, s := range r.survivors {
		since := r.began
		if s.started.After(since) {
			since = s.started
		}
		own := slices.DeleteFunc(r.successes(work), func(a attempt) bool { return a.instance != name })
		longest = max(longest, longestGap(since, own))
	}
	return longest
}

// longestGap needs no end, because a round ends only when all work succeeds again.
func longestGap(since time.Time, successes []attempt) (longest time.Duration) {
	for _, a := range successes {
		longest, since = max(longest, a.done.Sub(since)), a.done
	}
	return longest
}
