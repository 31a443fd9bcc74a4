// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// A key of the replicated key-value store may have a time to live. The nodes' clocks differ, and their copies must not,
// so no node removes an expired key by itself: the raft leader proposes a deletion, which all of them apply.

const (
	expiryRetry    = time.Second // delay before the deletion of an expired key is proposed again
	maxExpiryBatch = 32          // deletions at a time: raft's queue is shared with the cluster's own commands
)

// Expiry tracks TTLs on this node's own clock. A key never expires early, because a node counts from when it first saw
// it. The zero value is ready to use.
type Expiry struct{ keys map[string]expiryDeadline }

type expiryDeadline struct {
	version uint64
	until   time.Duration
}

// Due scans the store and returns the deletions that are due, and the time of the next scan; zero: no key has a TTL.
func (x *Expiry) Due(s *Store, now time.Duration) (due []cluster.StoreCommand, next time.Duration) {
	keys := map[string]expiryDeadline{}
	for _, e := range s.list(func(e Entry) bool { return e.TTLMS != 0 }) {
		k := x.keys[e.Key]
		if k.version != e.Version {
			k = expiryDeadline{e.Version, now + time.Duration(e.TTLMS)*time.Millisecond}
		}
		if now >= k.until && len(due) < maxExpiryBatch {
			// The condition keeps the deletion from hitting a key that has been put again meanwhile.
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

// Run deletes expired keys until ctx ends. Every node tracks TTLs, so that a new raft leader can continue; only the
// raft leader deletes.
func (d *Service) Run(ctx context.Context) {
	defer close(d.ended)
	var x Expiry
	began := time.Now() // CLOCK_MONOTONIC, which cannot be set
	for {
		changed := d.Changed() // before the scan, so that no change is missed
		due, next := x.Due(d.Store, time.Since(began))
		for _, c := range due {
			if d.Leads() {
				_ = d.Propose(c) // it is due again if it is lost
			}
		}
		poll.Sleep(ctx, pollInterval)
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
