// SPDX-License-Identifier: Apache-2.0

package poll

import (
	"slices"
	"sync"
	"time"
)

// An idle node spends most of its CPU time on waking up. So its periodic tasks need not each have a timer: they wait on
// a Pulse, whose owner calls Beat whenever it is awake anyway. A wait may thus end early, by up to one interval between
// beats.

// Pulse lets periodic work share the moments at which a process is awake anyway. Each timer of its own would wake two
// threads. The zero value is ready.
type Pulse struct {
	mu       sync.Mutex
	interval time.Duration // until the next beat; zero: none will come
	waits    []pulseWait
}

type pulseWait struct {
	due time.Time
	c   chan time.Time
}

// After is like time.After, but ends at the last beat before the time is up. Without beats it is time.After, also on a
// nil Pulse.
func (p *Pulse) After(d time.Duration) <-chan time.Time {
	if p == nil {
		return time.After(d)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.interval == 0 || d < p.interval {
		return time.After(d)
	}
	c := make(chan time.Time, 1)
	p.waits = append(p.waits, pulseWait{time.Now().Add(d), c})
	return c
}

// Beat ends the waits that cannot wait for the next beat. The last call passes zero, and ends all of them.
func (p *Pulse) Beat(next time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.interval = next
	p.waits = slices.DeleteFunc(p.waits, func(w pulseWait) bool {
		ends := next == 0 || w.due.Sub(now) < next
		if ends {
			w.c <- now
		}
		return ends
	})
}
