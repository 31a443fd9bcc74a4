// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// After a change of primary, every session has work for the same server. All at once, they would share its CPUs: the
// first client would wait as long as the last, and on a loaded machine each would exceed its timeout. So such work waits
// for a "turn", and its timeout begins only then (PROTOCOL 16.35).
//
// Work that may wait for a lock must not hold up the others, so its turn "lapses" after a time: it goes on, and the next
// turn begins. But a starved server looks the same as a lock, and must not get ever more work. So turns get longer while
// they lapse, until one ends quickly again.

const (
	concurrentTurns = 4
	shortestTurn    = 250 * time.Millisecond
	longestTurn     = reauthTimeout / 2
	turnStep        = 4 * time.Millisecond // about what a server needs for one exchange in each of concurrentTurns
)

// serverQueues has the gateway's own work for one server. Work in resumes may wait for awaitedCatalogs, but never the reverse.
type serverQueues struct {
	resumes         turnQueue // sessions that have logged in again, and are to be restored
	awaitedCatalogs turnQueue // readings of a database's functions for such a session
	catalogChecks   turnQueue // those in the background, each of which takes a connection
}

// queuesAt returns the queues of a server. Without a link to its node, nothing is left to wait for.
func (g *Gateway) queuesAt(to Target) *serverQueues {
	g.mu.Lock()
	defer g.mu.Unlock()
	if l := g.links[to.Link]; l != nil {
		return &l.queues
	}
	return &serverQueues{}
}

// noteRoundTrip allows more turns at once on a distant server, which would otherwise be idle most of the time.
func (s *serverQueues) noteRoundTrip(took time.Duration) {
	for _, q := range []*turnQueue{&s.resumes, &s.awaitedCatalogs, &s.catalogChecks} {
		q.mu.Lock()
		q.roundTrip = min(cmp.Or(q.roundTrip, took), took)
		q.mu.Unlock()
	}
}

// turnQueue lets a few pieces of work run at once, the longest waiting first.
type turnQueue struct {
	mu        sync.Mutex
	roundTrip time.Duration // the shortest to the server; zero: unknown
	running   int           // turns that have neither ended nor lapsed
	waiting   []*turn
	lapsed    []*turn // and not ended
	lapses    int     // since a turn has last ended within shortestTurn
}

// turn is one piece of work in a turnQueue, whose lock guards it.
type turn struct {
	queue    *turnQueue
	since    time.Time
	database string
	begun    chan struct{}
	beganAt  time.Time
	ended    bool
}

// await returns when it is the turn of work in a database, for which a client has waited since then. The caller ends it.
func (q *turnQueue) await(since time.Time, database string) *turn {
	t := &turn{queue: q, since: since, database: database, begun: make(chan struct{})}
	q.mu.Lock()
	at, _ := slices.BinarySearchFunc(q.waiting, t, func(a, b *turn) int { return a.since.Compare(b.since) })
	q.waiting = slices.Insert(q.waiting, at, t)
	q.advance()
	q.mu.Unlock()
	<-t.begun
	return t
}

func (q *turnQueue) limit() int { return concurrentTurns * (1 + int(q.roundTrip/turnStep)) }

// advance begins as many turns as the limit allows. Work in a database with a lapsed turn comes last, because it may
// need the same lock. The caller holds q.mu.
func (q *turnQueue) advance() {
	unhindered := func(t *turn) bool {
		return !slices.ContainsFunc(q.lapsed, func(l *turn) bool { return l.database == t.database })
	}
	for ; q.running < q.limit() && len(q.waiting) > 0; q.running++ {
		next := max(0, slices.IndexFunc(q.waiting, unhindered))
		t := q.waiting[next]
		q.waiting, t.beganAt = slices.Delete(q.waiting, next, next+1), time.Now()
		close(t.begun)
	}
}

// turnLength is how long a turn lasts, after so many full rounds of turns have lapsed.
func turnLength(rounds int) time.Duration {
	return min(shortestTurn<<(2*min(rounds, 2)), longestTurn)
}

// mayLapse is for work that can wait for a lock.
func (t *turn) mayLapse() {
	q := t.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	// Each lapse of a round begins a turn of the next, so a round counts from its first lapse.
	rounds := (q.lapses + q.limit() - 1) / q.limit()
	time.AfterFunc(turnLength(rounds), func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if !t.ended {
			q.running, q.lapses, q.lapsed = q.running-1, q.lapses+1, append(q.lapsed, t)
			q.advance()
		}
	})
}

// end lets the next turn begin. It may be called again.
func (t *turn) end() {
	q := t.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if t.ended {
		return
	}
	t.ended = true
	if at := slices.Index(q.lapsed, t); at >= 0 {
		q.lapsed = slices.Delete(q.lapsed, at, at+1)
		return
	}
	if time.Since(t.beganAt) < shortestTurn {
		q.lapses = 0
	}
	q.running--
	q.advance()
}
