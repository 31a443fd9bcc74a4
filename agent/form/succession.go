// SPDX-License-Identifier: Apache-2.0

package form

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Succession decides when a member whose raft state is corrupt may give up its incarnation (PROTOCOL 24.8). That member
// sends nothing meanwhile. The zero value is ready.
type Succession struct {
	primary cluster.Incarnation
	after   time.Duration // the end of the first lease that was heard of, which this member may have granted
}

// Heard takes a peer's message, and reports whether a primary serves under a lease that the others alone have granted.
func (s *Succession) Heard(now time.Duration, e cluster.Envelope) bool {
	if e.Status == nil || !e.Status.Serving || e.Status.LeaseLeftMS <= 0 {
		return false
	}
	if s.primary != e.From {
		s.primary, s.after = e.From, now+time.Duration(e.Status.LeaseLeftMS)*time.Millisecond+cluster.StatusFresh
	}
	return now > s.after
}
