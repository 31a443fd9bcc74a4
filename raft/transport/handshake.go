// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// A TCP connection becomes a link between two nodes in three steps:
//
//  1. TLS, with a certificate on both sides, proves that the peer knows the cluster's secret, and gives its name.
//  2. The watchdog process is asked to hold a copy of the socket, so that it stays open until the whole container is
//     dead.
//  3. Each side sends a Hello, which describes its node, and lets Options.Accept judge the other's. The accepting side
//     answers even if it refuses, so that the dialler can report the reason.

// refusal is the error for a peer that is authenticated but not accepted.
type refusal struct{ err error }

func (r refusal) Error() string { return "peer refused: " + r.err.Error() }

func (r refusal) Unwrap() error { return r.err }

// errALPN means that a connection negotiated an application protocol: it is not a link, and goes to Options.Guest.
var errALPN = errors.New("the connection is not a link between nodes")

// establish does everything up to the point where the link is usable. On an error but errALPN the link is closed; the
// peer's Hello may be set even then.
func (t *Transport) establish(ctx context.Context, raw *net.TCPConn, peer Peer, dialled bool) (*link, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout+t.opts.Doubt())
	defer cancel()
	l := t.newLink(raw, dialled)
	l.peer = peer
	if dialled {
		conf := t.opts.clientTLS().Clone()
		conf.ServerName = string(peer.Name)
		l.tls = tls.Client(l.conn, conf)
	} else {
		l.tls = tls.Server(l.conn, t.opts.ServerTLS)
	}
	err := l.tls.HandshakeContext(ctx)
	if err == nil && l.tls.ConnectionState().NegotiatedProtocol != "" {
		return l, errALPN
	}
	if err == nil {
		l.requestHold() // only now: the watchdog holds no unauthenticated sockets
		if deadline, ok := ctx.Deadline(); ok {
			_ = raw.SetDeadline(deadline)
		}
		err = l.exchangeHellos()
		_ = raw.SetDeadline(time.Time{})
	}
	if err != nil {
		// This marks the end as ours, so that TLS is closed properly, and the peer does not take us for dead.
		l.local.Store(true)
		l.teardown()
		return l, err
	}
	l.addrsAgree = addressesAgree(raw, l.hello)
	return l, nil
}

// exchangeHellos exchanges Hellos and checks the peer's. The dialler sends first, so that it learns why it is refused.
func (l *link) exchangeHellos() error {
	if l.dialled {
		if err := l.sendHello(nil); err != nil {
			return err
		}
		return l.receiveHello()
	}
	err := l.receiveHello()
	var refused refusal
	errors.As(err, &refused)
	return cmp.Or(err, l.sendHello(refused.err))
}

func (l *link) sendHello(refuses error) error {
	own, err := l.ownHello(refuses)
	if err != nil {
		return err
	}
	if _, err := l.tls.Write(append(appendHeader(nil, KindHello, len(own)), own...)); err != nil {
		return fmt.Errorf("send hello: %w", err)
	}
	return nil
}

func (l *link) receiveHello() error {
	name, err := certificateName(l.tls.ConnectionState())
	if err != nil {
		return err
	}
	kind, payload, err := readFrame(l.tls)
	if err != nil {
		return fmt.Errorf("receive hello: %w", err)
	}
	if kind != KindHello {
		return fmt.Errorf("receive hello: %w: kind %q comes first", errFrame, byte(kind))
	}
	h, err := parseHello(payload)
	if err != nil {
		return err
	}
	if err := l.checkPeerName(h, name); err != nil {
		return err
	}
	l.mu.Lock()
	l.hello = h
	l.mu.Unlock()
	if err := l.t.opts.Accept(h); err != nil {
		return refusal{err}
	}
	// The peer refuses us. It describes the mismatch of the two volumes from its side, hence the reversal.
	if h.Refused != "" {
		return refusal{&MismatchError{h.Mismatch.Reversed(), h.Refused}}
	}
	return nil
}

// certificateName is the node name that the peer's verified certificate is for: its first alternative name.
func certificateName(s tls.ConnectionState) (cluster.NodeName, error) {
	if len(s.PeerCertificates) == 0 || len(s.PeerCertificates[0].DNSNames) == 0 {
		return "", errors.New("read peer name: no verified certificate with a name")
	}
	return cluster.NodeName(s.PeerCertificates[0].DNSNames[0]), nil
}

func (l *link) checkPeerName(h Hello, certificate cluster.NodeName) error {
	if h.Name != certificate {
		return fmt.Errorf("receive hello: peer calls itself %q, its certificate is for %q", h.Name, certificate)
	}
	if h.Name == l.t.opts.Self {
		return fmt.Errorf("receive hello: peer has our own name %q", h.Name)
	}
	if l.dialled && h.Name != l.peer.Name {
		return fmt.Errorf("receive hello: dialled %q, got %q", l.peer.Name, h.Name)
	}
	return nil
}
