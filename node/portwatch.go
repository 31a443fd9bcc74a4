// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// A firewall can close a node's PostgreSQL port while the links between the nodes, which use the raft port, and all
// established sessions go on working. That would show only when somebody has to connect, as after a failover. So nodes
// open TCP connections to each other's PostgreSQL ports. The agent chooses the ports and judges the results.

const (
	portInterval     = 5 * time.Second
	openPortInterval = 10 * time.Second // after connections that have all succeeded: each costs the server a process
	portDialTimeout  = 4 * time.Second  // long enough for TCP to repeat a lost SYN twice
)

// portWatcher connects to the PostgreSQL ports that the agent names, and tells it which are closed (PROTOCOL 10.7).
// PostgreSQL logs no error for a connection that ends before its first byte.
type portWatcher struct{ n *node }

func (w portWatcher) run(ctx context.Context) {
	hadPorts := false
	for pause := portInterval; ; {
		select {
		case <-ctx.Done():
			return
		case <-w.n.pulse.After(pause):
		}
		gateways := w.n.gateways.Gateways()
		var ports []agent.PostgresPort
		err := w.n.loop.Query(ctx, func(m *agent.Machine) { ports = m.PortsToTry(gateways) })
		if err != nil {
			return // the agent has stopped
		}
		seen := w.try(ctx, ports)
		seen.Gateways = gateways
		if len(ports) > 0 || hadPorts { // one empty report withdraws the earlier results
			w.n.loop.Post(seen)
		}
		hadPorts, pause = len(ports) > 0, portInterval
		if len(seen.Open) > 0 && len(seen.Closed) == 0 {
			pause = openPortInterval
		}
	}
}

// try connects to all ports at once. One whose address is not known counts neither as open nor as closed.
func (w portWatcher) try(ctx context.Context, ports []agent.PostgresPort) (seen agent.PortsSeen) {
	ctx, cancel := context.WithTimeout(ctx, portDialTimeout)
	defer cancel()
	self := w.n.opt.Agent.Self
	var mu sync.Mutex
	var dials sync.WaitGroup
	for _, port := range ports {
		host := hostOfNode(w.n.tr.Load().Links(), self, port.Node)
		if host == "" || port.Port == 0 {
			continue
		}
		dials.Go(func() {
			err := dialPort(ctx, net.JoinHostPort(host, strconv.Itoa(port.Port)))
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				seen.Open = append(seen.Open, port.Node)
			} else {
				seen.Closed = append(seen.Closed, port.Node)
			}
		})
	}
	dials.Wait()
	return seen
}

// hostOfNode returns the address at which this node reaches another, or at which the others reach this one. Without such a
// link it returns "".
func hostOfNode(links []transport.LinkInfo, self, node cluster.Incarnation) string {
	address := ""
	for _, l := range links {
		switch {
		case node == self && !l.Dialled:
			address = l.LocalAddress
		case node == l.Peer.Node && l.Dialled:
			address = l.RemoteAddress
		}
	}
	host, _, _ := net.SplitHostPort(address) // it is empty if the address is
	return host
}
