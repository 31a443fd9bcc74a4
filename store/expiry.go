// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	expiryRetry    = time.Second // when the deletion of a key is proposed again that is still there
	maxExpiryBatch = 32          // deletions at a time: raft's queue is for the cluster's own commands too
)

// Expiry measures how long keys have been there, on this node's own clock. A key never expires early: a node counts from when it has seen
// it. The zero value has seen none.
type Expiry struct{ keys map[string]expiryDeadline }

type expiryDeadline struct {
	version uint64
	until   time.Duration
}

// Due looks at the store and returns the deletions that are due, and when to look again; zero: no key expires.
func (x *Expiry) Due(s *Store, now time.Duration) (due []cluster.StoreCommand, next time.Duration) {
	keys := map[string]expiryDeadline{}
	for _, e := range s.list(func(e Entry) bool { return e.TTLMS != 0 }) {
		k := x.keys[e.Key]
		if k.version != e.Version {
			k = expiryDeadline{e.Version, now + time.Duration(e.TTLMS)*time.Millisecond}
		}
		if now >= k.until && len(due) < maxExpiryBatch {
			due = append(due, cluster.StoreCommand{Key: e.Key, Delete: true, If: &e.Version})
			k.until = now + expiryRetry
		}
		keys[e.Key] = k
		if next == 0 || k.until < next {
			next = k.until
		}
	}
	x.keys = keys
	return due, next
}

// Run deletes keys whose time is over, until ctx ends. Every node counts, so that a new leader goes on where the last one was; only the
// leader deletes.
func (d *Desk) Run(ctx context.Context) {
	defer close(d.ended)
	var x Expiry
	began := time.Now() // CLOCK_MONOTONIC: nobody can set it
	for {
		changed := d.Changed() // before the look, so that none is missed
		due, next := x.Due(d.Store, time.Since(began))
		for _, c := range due {
			if d.Leads() {
				_ = d.Propose(c) // it is due again if it is lost
			}
		}
		sleep(ctx, pollInterval)
		var timer <-chan time.Time
		if next != 0 {
			timer = time.After(next - time.Since(began))
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-timer:
		}
	}
}
