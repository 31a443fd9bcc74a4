// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"crypto/tls"
	"fmt"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/node/sockets"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// A client in a gateway's container may use the Unix socket or localhost although the primary is on another machine. A
// node on the client's machine then relays the session to the primary's node, over the raft port. Package sockets does
// that. This file tells it who may take part: only members with data that have a link, an authenticated connection,
// with this node.

// relayNode gives the relay of socket clients what it needs of a node (PROTOCOL 16.42).
type relayNode struct{ n *node }

func newRelayReceiver(n *node) *sockets.Receiver {
	r := relayNode{n}
	return &sockets.Receiver{Self: n.opt.Agent.Name, Members: r, Postgres: r, Serves: r.serves}
}

func (r relayNode) serves(ctx context.Context) bool {
	s, err := r.n.service(ctx)
	return err == nil && s.Writes
}

// linkedDataNode returns nil unless the node is a member with data, and has a link with this one.
func (r relayNode) linkedDataNode(name cluster.NodeName) *cluster.Member {
	state, links := r.n.fsm.State(), r.n.tr.Load()
	if state == nil || links == nil {
		return nil
	}
	return linkedDataMember(state, links.Links(), name)
}

func linkedDataMember(state *cluster.State, links []transport.LinkInfo, name cluster.NodeName) *cluster.Member {
	member := state.MemberNamed(name)
	if member == nil || member.Witness {
		return nil
	}
	isLinked := slices.ContainsFunc(links, func(l transport.LinkInfo) bool { return l.Peer.Node == member.Inc })
	if !isLinked {
		return nil
	}
	return member
}

func (r relayNode) IsLinkedDataNode(name cluster.NodeName) bool { return r.linkedDataNode(name) != nil }

func (r relayNode) Dial(ctx context.Context, name cluster.NodeName) (*tls.Conn, error) {
	member := r.linkedDataNode(name)
	if member == nil {
		return nil, fmt.Errorf("dial %s: there is no link", name)
	}
	c, err := r.n.tr.Load().DialProtocol(ctx, member.Inc, sockets.RelayProtocol)
	if err != nil {
		return nil, err
	}
	return c.(*tls.Conn), nil
}

func (r relayNode) LocalAddress() (socket string, port int, err error) {
	return r.n.clients.LocalAddress()
}

func (r relayNode) UsesPeer(ctx context.Context, login *clientauth.Login) (yes bool, outdated func() bool, err error) {
	return r.n.clients.UsesPeer(ctx, login)
}
