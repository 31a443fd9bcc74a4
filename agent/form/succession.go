// SPDX-License-Identifier: Apache-2.0

package form

// A member whose raft state is corrupt can only start over under a new identity. But it may have granted a lease or cast
// a vote that the cluster still relies on. So it first stays silent and listens, until it hears that a primary serves
// under a lease to which it cannot have contributed. That proves that the others work without it (PROTOCOL 24.8).

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Succession decides when a member whose raft state is corrupt may give up its incarnation. That member sends nothing
// meanwhile. The zero value is ready.
type Succession struct {
	primary cluster.Incarnation // the last one that was heard to serve; zero: none
	// after is when the first lease that it reported has surely ended. This member may have granted that one.
	after time.Duration
}

// Heard takes a peer's message, and reports whether a primary serves under a lease that the others alone have granted.
func (s *Succession) Heard(now time.Duration, e cluster.Envelope) bool {
	if e.Status == nil || !e.Status.Serving || e.Status.LeaseLeftMS <= 0 {
		return false
	}
	if s.primary != e.From {
		leaseLeft := time.Duration(e.Status.LeaseLeftMS) * time.Millisecond
		s.primary = e.From
		s.after = now + leaseLeft + cluster.StatusFresh
	}
	return now > s.after
}
