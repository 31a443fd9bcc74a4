// SPDX-License-Identifier: Apache-2.0

package gateway

// Runs in a node. Gateways have no links to each other, so in a switchover the node tells each what it has to know of the
// rest: how far their clients have come to rest before the stop (drain.go), and how many of their sessions have yet to be
// resumed before anybody goes on (movers.go).

// handoverProgress is a gateway's part in a switchover, or that of several.
type handoverProgress struct {
	Step   drainStep `json:"step,omitempty"`
	Movers int       `json:"movers,omitempty"`
}

// recordProgress takes a gateway's report, and passes a change on. open counts its transactions, as for NodeServer.Open.
func (h *NodeServer) recordProgress(l *linkedGateway, p handoverProgress, open int) {
	if open == 0 { // it has no sessions, or is done; 0.4.0 reports no step
		p.Step = stepHeld
	}
	h.mu.Lock()
	changed := l.progress != p
	l.progress = p
	h.mu.Unlock()
	if changed {
		h.Changed()
	}
}

// progressFor returns the lowest step of all gateways if the node drains, and the movers of all but one.
func (h *NodeServer) progressFor(to *linkedGateway, drains bool) (all handoverProgress) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if drains {
		all.Step = stepHeld
	}
	for l := range h.links {
		all.Step = min(all.Step, l.progress.Step)
		if l != to {
			all.Movers += max(0, l.progress.Movers)
		}
	}
	return all
}
