// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"slices"
	"sync"
	"time"
)

const (
	concurrentResumes = 4
	resumeTurn        = 20 * time.Millisecond // after this, a distant server or a lock holds up no other session
)

// resumeOrder restores sessions on their spares a few at a time, the longest waiting first. All at once, they would share
// the server's CPUs, and the first client would wait as long as the last.
type resumeOrder struct {
	mu      sync.Mutex
	running int
	waiting []resumeTicket
}

type resumeTicket struct {
	since time.Time
	turn  chan struct{}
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

func (o *resumeOrder) advance(finished int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.running -= finished; o.running < concurrentResumes && len(o.waiting) > 0; o.running++ {
		close(o.waiting[0].turn)
		o.waiting = o.waiting[1:]
	}
}
