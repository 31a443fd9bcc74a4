// SPDX-License-Identifier: Apache-2.0

package lookup

import (
	"context"
	"sync"
)

// Containers that start together miss each other by a fraction of a second. A dial that comes too early may hang until
// its limit, in DNS or at a silent address, and a pause follows it. So a sign that the peer is there ends both.

// Retries lets other goroutines hasten the dial loops. The zero value is ready.
type Retries struct {
	mu       sync.Mutex
	attempts map[*string]context.CancelFunc // the key has the peer's name
}

// Begin returns the context for one dial of a peer and the pause after it. The caller must call end.
func (r *Retries) Begin(ctx context.Context, peer string) (attempt context.Context, end func()) {
	attempt, cancel := context.WithCancel(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.attempts == nil {
		r.attempts = map[*string]context.CancelFunc{}
	}
	r.attempts[&peer] = cancel
	return attempt, func() {
		cancel()
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.attempts, &peer)
	}
}

// Hasten ends the present attempts at a peer, so that the next begins at once.
func (r *Retries) Hasten(peer string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, cancel := range r.attempts {
		if *name == peer {
			cancel()
		}
	}
}
