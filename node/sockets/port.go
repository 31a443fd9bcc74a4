// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// A server with listen_addresses = '0.0.0.0' has no socket for IPv6, so a gateway in its place must have none. A rejection would
// not do: only after a refused connection does a client go on to the next address of a name.

// Port is a TCP listener with a socket for each address family, which it opens and closes as the server has them (PROTOCOL 16.40.b).
type Port struct {
	number   uint16
	accepted chan acceptance
	closed   chan struct{}

	mu     sync.Mutex
	v4, v6 family
}

type acceptance struct {
	conn net.Conn
	err  error
}

// family is the socket of one address family.
type family struct {
	network               string
	unspecified, loopback netip.Addr

	reach    clientauth.Reach
	listener net.Listener // nil if it reaches nowhere
}

// ListenPort listens on IPv4 alone until Follow is called.
func ListenPort(ctx context.Context, number uint16) (*Port, error) {
	p := &Port{
		number: number, accepted: make(chan acceptance), closed: make(chan struct{}),
		v4: family{network: "tcp4", unspecified: netip.IPv4Unspecified(), loopback: loopbacks[0], reach: clientauth.Nowhere},
		v6: family{network: "tcp6", unspecified: netip.IPv6Unspecified(), loopback: loopbacks[1], reach: clientauth.Nowhere},
	}
	return p, p.Follow(ctx, clientauth.Listening{IPv6: clientauth.Nowhere})
}

// Follow makes the port listen where the server does. After an error, the next call tries again.
func (p *Port) Follow(ctx context.Context, server clientauth.Listening) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.closed:
		return nil
	default:
		return errors.Join(p.move(ctx, &p.v4, server.IPv4), p.move(ctx, &p.v6, server.IPv6))
	}
}

func (p *Port) move(ctx context.Context, f *family, to clientauth.Reach) error {
	if f.reach == to {
		return nil
	}
	f.close()
	address := f.unspecified
	switch to {
	case clientauth.Nowhere:
		return nil
	case clientauth.Loopback:
		address = f.loopback
	case clientauth.Network:
	}
	ln, err := new(net.ListenConfig).Listen(ctx, f.network, netip.AddrPortFrom(address, p.number).String())
	switch {
	case err == nil:
		f.listener = ln
		go p.accept(ln)
	case !errors.Is(err, syscall.EAFNOSUPPORT) && !errors.Is(err, syscall.EADDRNOTAVAIL): // with these, the host has no IPv6
		return err
	}
	f.reach = to
	return nil
}

func (f *family) close() {
	if f.listener != nil {
		_ = f.listener.Close()
	}
	f.reach, f.listener = clientauth.Nowhere, nil
}

func (p *Port) accept(ln net.Listener) {
	for {
		c, err := ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		select {
		case p.accepted <- acceptance{c, err}:
		case <-p.closed:
			if err == nil {
				_ = c.Close()
			}
			return
		}
	}
}

// Accept returns the next client of either family.
func (p *Port) Accept() (net.Conn, error) {
	select {
	case a := <-p.accepted:
		return a.conn, a.err
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// Close closes both sockets for good.
func (p *Port) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.closed:
		return net.ErrClosed
	default:
	}
	close(p.closed)
	p.v4.close()
	p.v6.close()
	return nil
}

// Addr returns the port's number, without an address.
func (p *Port) Addr() net.Addr { return &net.TCPAddr{Port: int(p.number)} }
