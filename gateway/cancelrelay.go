// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"crypto/rand"
	"time"
)

// A CancelRequest comes on a connection of its own. If several gateways share a name, it may so reach one that does not
// have the session. Gateways are not connected to each other, but each has a link to every node:
//
//  1. The gateway that does not know the key sends it to one node, the primary if it can.
//  2. That node passes it on to all its other gateways.
//  3. The one that has the session cancels its statement, and confirms that by the same way.

const (
	maxRelayedCancels = 8           // at once, for each gateway: anybody may send a CancelRequest
	cancelRelayWait   = time.Second // for the gateway that has the session; there may be none
	maxCancelKey      = 4 + 256     // bytes, as in Postgres
	maxCancelID       = 32          // bytes
)

// RelayedCancel is a CancelRequest for a session of another gateway, or the confirmation that it was forwarded. A node passes
// it on to all its other gateways (PROTOCOL 16.22).
type RelayedCancel struct {
	ID  string `json:"id"`
	Key []byte `json:"key,omitempty"` // absent in the confirmation
}

// relayCancel passes a CancelRequest with an unknown key to the other gateways, as when several have one name. It waits
// for the confirmation, because the client may send its next statement once this connection ends.
func (g *Gateway) relayCancel(ctx context.Context, key []byte) {
	c, done := RelayedCancel{ID: rand.Text(), Key: key}, make(chan struct{}, 1)
	g.mu.Lock()
	var l *link
	// Any linked node of the cluster to which this gateway routes will do, but the primary is preferred.
	for name, e := range g.m.nodes {
		if e.service.Cluster == g.m.chosen && g.links[e.link] != nil && (l == nil || name == g.loggedPrimary.Node) {
			l = g.links[e.link]
		}
	}
	if l == nil || len(key) > maxCancelKey || len(g.relayedCancels) >= maxRelayedCancels {
		g.mu.Unlock()
		return
	}
	g.relayedCancels[c.ID] = done
	l.queueCancel(c)
	g.mu.Unlock()
	select {
	case <-done:
	case <-ctx.Done():
	case <-time.After(cancelRelayWait):
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.relayedCancels, c.ID)
}

// queueCancel adds a message to the link's next request to its node. The caller holds g.mu.
func (l *link) queueCancel(c RelayedCancel) {
	l.cancels = append(l.cancels, c)
	notify(l.due)
}

// nextCancel takes a queued message, if there is one. The caller holds g.mu.
func (l *link) nextCancel() *RelayedCancel {
	if len(l.cancels) == 0 {
		return nil
	}
	c := l.cancels[0]
	l.cancels = l.cancels[1:]
	if len(l.cancels) > 0 {
		notify(l.due)
	}
	return &c
}

// onRelayedCancel handles what another gateway has sent through the node of this link.
func (g *Gateway) onRelayedCancel(ctx context.Context, l *link, c RelayedCancel) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if cs := g.sessions[string(c.Key)]; cs != nil {
		go func() {
			cs.cancel(ctx)
			g.mu.Lock()
			defer g.mu.Unlock()
			l.queueCancel(RelayedCancel{ID: c.ID})
		}()
	} else if done := g.relayedCancels[c.ID]; done != nil && c.Key == nil {
		notify(done)
	}
}

// relayCancel queues a gateway's message, if any, for the others.
func (h *NodeServer) relayCancel(from *linkedGateway, c *RelayedCancel) {
	if c == nil || len(c.ID) > maxCancelID || len(c.Key) > maxCancelKey {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for l := range h.links {
		if l != from && len(l.cancels) < maxQueuedCancels {
			l.cancels = append(l.cancels, *c)
			notify(l.due)
		}
	}
}

// maxQueuedCancels keeps an update within maxLineBytes.
const maxQueuedCancels = 16

func (h *NodeServer) takeCancels(l *linkedGateway) (all []RelayedCancel) {
	h.mu.Lock()
	defer h.mu.Unlock()
	all, l.cancels = l.cancels, nil
	return all
}
