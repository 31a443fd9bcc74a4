// SPDX-License-Identifier: Apache-2.0

package gateway

// AcceptedKeys returns the fingerprints of the gateway keys that the nodes accept, which differ while that key is being
// changed. It returns "" unless all linked nodes agree, and are a majority of the known ones.
func (g *Gateway) AcceptedKeys() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	count := map[string]int{}
	for _, n := range g.m.nodes {
		count[n.service.GatewayKeys]++
	}
	for keys, n := range count {
		if len(count) == 1 && 2*n > len(g.m.known) {
			return keys
		}
	}
	return ""
}
