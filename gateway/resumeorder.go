// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

const (
	concurrentResumes = 4
	resumeTurn        = 250 * time.Millisecond // after this, a lock holds up no other session
	resumeStep        = 4 * time.Millisecond   // about what a server needs for one exchange with each of them
)

// resumeOrder restores sessions on a promoted server a few at a time, the longest waiting first. These sessions have
// "spares", connections that have logged in before the promotion, so the limit on logins does not pace them. All at
// once, they would share the server's CPUs, and the first client would wait as long as the last.
type resumeOrder struct {
	mu        sync.Mutex
	roundTrip time.Duration // the shortest to the server; zero: unknown
	running   int
	waiting   []resumeTicket
}

type resumeTicket struct {
	since time.Time
	turn  chan struct{}
}

// noteRoundTrip lets more sessions resume at once on a distant server, which would otherwise be idle most of the time.
func (o *resumeOrder) noteRoundTrip(took time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.roundTrip = min(cmp.Or(o.roundTrip, took), took)
}

// await returns when it is the turn of a client that has waited since then.
func (o *resumeOrder) await(since time.Time) (done func()) {
	t := resumeTicket{since, make(chan struct{})}
	o.mu.Lock()
	at, _ := slices.BinarySearchFunc(o.waiting, t, func(a, b resumeTicket) int { return a.since.Compare(b.since) })
	o.waiting = slices.Insert(o.waiting, at, t)
	o.mu.Unlock()
	o.advance(0)
	<-t.turn
	done = sync.OnceFunc(func() { o.advance(1) })
	time.AfterFunc(resumeTurn, done)
	return done
}

// advance ends so many turns, and begins as many as the limit allows.
func (o *resumeOrder) advance(finished int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	limit := concurrentResumes * (1 + int(o.roundTrip/resumeStep))
	for o.running -= finished; o.running < limit && len(o.waiting) > 0; o.running++ {
		close(o.waiting[0].turn)
		o.waiting = o.waiting[1:]
	}
}
