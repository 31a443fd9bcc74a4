// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"

	"github.com/pgquorum/pgquorum/cluster"
)

// A local client in a gateway's container is relayed to a primary on another machine by two nodes. This is the first.
// It takes the client from a Unix socket that the gateway has mounted, and that only root and the node's user can open.
// It connects to the primary's raft port with its member certificate, where a Receiver takes over. A link is the
// standing connection of two members.

// maxDials bounds the TLS handshakes that a node begins at once. The primary closes the oldest if it has 32, and that
// might be the one of a link.
const maxDials = 4

// Members are the other nodes, as one node knows them.
type Members interface {
	// IsLinkedDataNode reports whether a node is a member with data, and has a link with this one.
	IsLinkedDataNode(cluster.NodeName) bool
	// Dial opens a connection to a member's raft port, with this node's certificate, and offers RelayProtocol.
	Dial(context.Context, cluster.NodeName) (*tls.Conn, error)
}

// Forwarder takes the clients of a node's RelaySocket to the primary. Nothing else leads into it.
type Forwarder struct {
	own      *Receiver
	sessions sessionCount
	dials    chan struct{} // has a value for each handshake in progress
}

// NewForwarder returns the Forwarder of the node that has this Receiver.
func NewForwarder(own *Receiver) *Forwarder {
	return &Forwarder{own: own, dials: make(chan struct{}, maxDials)}
}

// Serve forwards the clients of ln until ctx ends.
func (f *Forwarder) Serve(ctx context.Context, ln net.Listener) {
	serve(ctx, ln, func(client *net.UnixConn) {
		defer func() { _ = client.Close() }()
		request, err := receiveRequest(client)
		switch {
		case err != nil: // the gateway has gone
		case request.Primary == f.own.Self:
			f.own.serve(ctx, client, request)
		default:
			f.forward(ctx, client, request)
		}
	})
}

func (f *Forwarder) forward(ctx context.Context, client net.Conn, request relayRequest) {
	err := f.sessions.add(f.own.Self)
	defer f.sessions.remove()
	if err != nil {
		answerRelay(client, err)
		return
	}
	request.EndsFirst = true
	primary, err := f.dial(ctx, request.Primary)
	if err == nil {
		err = requestRelay(primary, request)
	}
	answerRelay(client, err)
	if err != nil {
		return
	}
	ctx, cancel := whileLinked(ctx, forwarderPatience, func() bool { return f.own.Members.IsLinkedDataNode(request.Primary) })
	defer cancel()
	relay(ctx, client, primary)
}

func (f *Forwarder) dial(ctx context.Context, primary cluster.NodeName) (net.Conn, error) {
	if !f.own.Members.IsLinkedDataNode(primary) {
		return nil, fmt.Errorf("%s has no link to it: see pgquorum status", f.own.Self)
	}
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	select {
	case f.dials <- struct{}{}:
		defer func() { <-f.dials }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	c, err := f.own.Members.Dial(ctx, primary)
	if err != nil {
		return nil, err
	}
	if c.ConnectionState().NegotiatedProtocol != RelayProtocol {
		_ = c.Close()
		return nil, lastingError{fmt.Errorf("it takes no clients from other machines: update %s, and give it PGQUORUM_SHARE_SOCKETS=on", primary)}
	}
	return c, nil
}
