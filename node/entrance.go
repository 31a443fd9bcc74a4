// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"net"
	"slices"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/node/entrance"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// A healthy Postgres is of no use if clients cannot get to it. The gateways, which are the clients' entrance, tell the
// nodes whether new connections reach the primary. Package entrance turns that into problems for the status, such as a
// gateway that is gone. This file gives it what it needs to know of the node.

// entranceWatch tells the agent what keeps the gateways' clients from this node.
type entranceWatch struct{ n *node }

func (e entranceWatch) run(ctx context.Context) {
	cfg, stateDir := &e.n.opt.Config, e.n.opt.Postgres.StateDir
	if cfg.GatewayKey.Empty() && cfg.GatewayPort == 0 {
		_ = entrance.Forget(stateDir) // it would only be read once there is a key again
		return
	}
	standsBehindGateway := cfg.ShareSockets && !cfg.Witness() // a witness may have the variables of the data nodes, but no application
	w := entrance.Watcher{
		StateDir: stateDir, Expected: cfg.GatewayExpected || standsBehindGateway, Linked: e.n.gateways.Gateways, Serves: e.serves,
		Absent: e.absentMembers, Machines: e.otherMachines, After: e.n.pulse.After, Redundant: e.isRedundant,
		Report: func(l cluster.Problems) { e.n.loop.Post(agent.EntranceSeen{Problems: l}) },
	}
	w.Run(ctx)
}

func (e entranceWatch) serves(ctx context.Context) bool {
	s, err := e.n.service(ctx)
	return err == nil && s.Writes
}

func (e entranceWatch) isRedundant() bool { return api.Status(apiNode(e).View()).Redundant }

func (e entranceWatch) absentMembers() (names []cluster.NodeName) {
	state := e.n.fsm.State()
	if state == nil {
		return nil
	}
	links := e.n.tr.Load().Links()
	for _, m := range state.Members {
		isLinked := slices.ContainsFunc(links, func(l transport.LinkInfo) bool { return l.Peer.Name == m.Name })
		if !isLinked && m.Inc != e.n.opt.Agent.Self {
			names = append(names, m.Name)
		}
	}
	return names
}

// otherMachines returns the other members by the addresses at which they were last reached, without those that share this
// node's address.
func (e entranceWatch) otherMachines() map[string]cluster.Member {
	state := e.n.fsm.State()
	if state == nil {
		return nil
	}
	self := e.n.opt.Agent.Self
	reached, own := e.n.links.book.All(), hostOfNode(e.n.tr.Load().Links(), self, self)
	machines := map[string]cluster.Member{}
	for _, m := range state.Members {
		host, _, err := net.SplitHostPort(reached[m.Name])
		if err == nil && m.Inc != self && host != own {
			machines[host] = m
		}
	}
	return machines
}
