// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"
)

// A client that connects to localhost in a gateway's container expects the rules of pg_hba.conf for localhost. But
// Postgres runs in another network namespace, and would see the gateway's address. So the node lends its own: it
// connects to its Postgres over loopback, and passes that connection to the gateway, through a Unix socket in a
// directory that both containers mount.

// The sockets that a node adds to the directory of Postgres' own. Only its user and root may use them.
const (
	CommandSocket  = "pgquorum-commands.sock"
	LoopbackSocket = "pgquorum-loopback.sock"
	RelaySocket    = "pgquorum-relay.sock"
)

const (
	exchangeTimeout = 5 * time.Second
	retryDelay      = 20 * time.Millisecond
)

// loopbacks are the addresses that a node lends. A request is one byte: an index here.
var loopbacks = []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}

// ServeLoopback answers each request with a new connection to this node's Postgres, until ctx ends. It passes the
// descriptor, so that PID 1 carries no client's data.
func ServeLoopback(ctx context.Context, ln net.Listener, port func() int) {
	serve(ctx, ln, func(c *net.UnixConn) {
		defer func() { _ = c.Close() }()
		if err := lendLoopback(ctx, c, port()); err != nil {
			fmt.Fprint(c, err)
		}
	})
}

func serve(ctx context.Context, ln net.Listener, handle func(*net.UnixConn)) {
	defer context.AfterFunc(ctx, func() { _ = ln.Close() })()
	for {
		switch c, err := ln.Accept(); {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // such as EMFILE
			time.Sleep(retryDelay)
		default:
			go handle(c.(*net.UnixConn))
		}
	}
}

func lendLoopback(ctx context.Context, to *net.UnixConn, port int) error {
	_ = to.SetDeadline(time.Now().Add(exchangeTimeout))
	var request [1]byte
	if _, err := io.ReadFull(to, request[:]); err != nil {
		return err
	}
	if int(request[0]) >= len(loopbacks) {
		return errors.New("unknown request")
	}
	server, err := dialLoopback(ctx, loopbacks[request[0]], port)
	if err != nil {
		return err
	}
	defer server.Close()
	raw, err := server.(*net.TCPConn).SyscallConn()
	if err != nil {
		return err
	}
	var sendErr error
	err = raw.Control(func(fd uintptr) { _, _, sendErr = to.WriteMsgUnix(request[:], unix.UnixRights(int(fd)), nil) })
	return errors.Join(err, sendErr)
}

// borrowLoopback returns a connection that a node has made to its Postgres from one of loopbacks.
func borrowLoopback(ctx context.Context, socket string, address int) (net.Conn, error) {
	node, err := dialUnix(ctx, socket)
	if err != nil {
		return nil, err
	}
	defer node.Close()
	_ = node.SetDeadline(time.Now().Add(exchangeTimeout))
	if _, err := node.Write([]byte{byte(address)}); err != nil {
		return nil, err
	}
	text, control := make([]byte, 256), make([]byte, unix.CmsgSpace(4))
	n, controlLen, _, _, err := node.(*net.UnixConn).ReadMsgUnix(text, control)
	if err != nil {
		return nil, err
	}
	f := passedFile(control[:controlLen], socket)
	if f == nil {
		return nil, fmt.Errorf("the node passed no connection: %q", text[:n])
	}
	defer f.Close()
	return net.FileConn(f)
}

func dialLoopback(ctx context.Context, address netip.Addr, port int) (net.Conn, error) {
	dialer := net.Dialer{Timeout: exchangeTimeout}
	return dialer.DialContext(ctx, "tcp", netip.AddrPortFrom(address, uint16(port)).String())
}

func dialUnix(ctx context.Context, path string) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, "unix", path)
}
