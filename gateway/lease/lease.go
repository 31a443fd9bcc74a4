// SPDX-License-Identifier: Apache-2.0

package lease

import "time"

// With the default term of 5 s, the last renewal before a gateway is cut off is followed by these steps:
//
//	5 s       after its request, by the gateway's clock: the gateway forwards nothing
//	5 to 6 s  at its next tick: it disconnects the clients that may believe in a lock
//	7 s       after that request has arrived, by the node's clock: the node revokes the lease, and ends the backends
//
// Each side gives times on a monotonic clock of its own, and ticks at least twice in maxTickGap.
const (
	// maxTickGap is the longest time between two ticks of a process that runs. After a longer one it was stalled.
	maxTickGap = time.Second
	// margin is the time from the lapse to the revocation. It covers a tick, the disconnections, and clocks of different rates.
	margin = 2 * maxTickGap
	// thawGrace is the time in which a gateway that was stalled can link again and renew.
	thawGrace = 2 * time.Second

	shortestTerm = 5 * time.Second
	// beyondPrimary keeps a gateway's lease valid until the election, if it is the primary that has failed.
	beyondPrimary = 3 * time.Second
)

// Term returns the length of a gateway's lease, given that of the primary's own. So one setting serves slow machines.
func Term(primaryLease time.Duration) time.Duration {
	return max(shortestTerm, primaryLease+beyondPrimary)
}

// ID identifies a lease among all that any node has granted. It is never zero.
type ID uint64

// HolderID identifies a process of a gateway. Names and addresses do not: a deployment may run two under the same.
type HolderID uint64

// Request asks for a lease, or for its renewal.
type Request struct {
	Holder HolderID      `json:"holder"`
	Sent   time.Duration `json:"sent"` // by the gateway's clock
}

// Grant answers a Request. With another ID than the last one, it says that the last lease is revoked or forgotten.
type Grant struct {
	ID   ID            `json:"id"`
	Sent time.Duration `json:"sent"` // as in the Request
	Term time.Duration `json:"term"`
}
