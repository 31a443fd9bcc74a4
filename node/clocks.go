// SPDX-License-Identifier: Apache-2.0

package node

import (
	"maps"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	maxClockLead = 5 * time.Second
	// leadCounts bridges the statuses whose delay hides a lead.
	leadCounts = 10 * time.Second
)

// peerClocks finds the peers whose clocks are ahead of this node's: their statuses arrive before they were sent, which no
// delay can cause. A peer that is behind finds that out itself (PROTOCOL 4.11).
type peerClocks struct {
	mu    sync.Mutex
	leads map[cluster.Incarnation]clockLead
}

type clockLead struct {
	ms     int64
	seenAt time.Duration // by Now
}

// hear takes the time in a peer's status, and that of its arrival.
func (c *peerClocks) hear(from cluster.Incarnation, sentMS int64, arrived time.Time, now time.Duration) {
	lead := sentMS - arrived.UnixMilli()
	if lead <= maxClockLead.Milliseconds() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leads == nil {
		c.leads = map[cluster.Incarnation]clockLead{}
	}
	c.leads[from] = clockLead{lead, now}
}

// ahead returns cluster.Status.AheadMS. It allocates nothing while the clocks agree.
func (c *peerClocks) ahead(now time.Duration) map[cluster.Incarnation]int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.leads, func(_ cluster.Incarnation, l clockLead) bool { return now-l.seenAt > leadCounts })
	if len(c.leads) == 0 {
		return nil
	}
	all := map[cluster.Incarnation]int64{}
	for inc, l := range c.leads {
		all[inc] = l.ms
	}
	return all
}
