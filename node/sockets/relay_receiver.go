// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// A local client in a gateway's container may be relayed to the primary by a node on its machine. This is the primary's
// end: it connects the client to its own Unix socket or loopback address, so that the rules of pg_hba.conf for local
// clients apply.
//
// On the socket, Postgres then sees this node's operating system user, and not the client's. That is harmless for a
// client that could act as that user anyway. Any other must not pass peer authentication by it, so its login is checked
// here first.

// loginTimeout is the default of Postgres' authentication_timeout.
const loginTimeout = time.Minute

// Postgres is a node's own server. The methods are documented in package pgctl.
type Postgres interface {
	LocalAddress() (socket string, port int, err error)
	UsesPeer(context.Context, *clientauth.Login) (yes bool, outdated func() bool, err error)
}

// Receiver connects relayed clients to a node's Postgres, while that is the primary.
type Receiver struct {
	Self     cluster.NodeName
	Members  Members
	Postgres Postgres
	Serves   func(context.Context) bool // as the primary, under a valid lease

	sessions sessionCount
}

// Serve takes a client from another node, whose certificate was verified as that of a member.
func (r *Receiver) Serve(ctx context.Context, client *tls.Conn) {
	defer context.AfterFunc(ctx, func() { _ = client.NetConn().Close() })() // a stopping node waits for this call
	defer func() { _ = client.Close() }()
	request, err := receiveRequest(client)
	if err != nil {
		return
	}
	from := certificateName(client)
	isLinked := func() bool { return r.Members.IsLinkedDataNode(from) }
	if !isLinked() {
		answerRelay(client, fmt.Errorf("it has no link to a data node %s: see pgquorum status", from))
		return
	}
	allowSlowReader(client.NetConn())
	patience := formerPatience
	if request.EndsFirst {
		patience = receiverPatience
	}
	ctx, cancel := whileLinked(ctx, patience, isLinked) // the session ends if the two nodes lose their link for long
	defer cancel()
	r.serve(ctx, client, request)
}

func certificateName(c *tls.Conn) cluster.NodeName {
	chain := c.ConnectionState().PeerCertificates
	if len(chain) == 0 || len(chain[0].DNSNames) == 0 {
		return ""
	}
	return cluster.NodeName(chain[0].DNSNames[0])
}

// allowSlowReader lifts the raft port's TCP_USER_TIMEOUT. It also ends a connection whose reader merely pauses for a few
// seconds, as in `pg_dumpall | less`.
func allowSlowReader(c net.Conn) {
	socket, isSocket := c.(syscall.Conn)
	if !isSocket {
		return
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return // it is closed
	}
	_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, 0) })
}

func (r *Receiver) serve(ctx context.Context, client net.Conn, request relayRequest) {
	err := r.sessions.add(r.Self)
	defer r.sessions.remove()
	if err != nil {
		answerRelay(client, err)
		return
	}
	if !r.Serves(ctx) {
		answerRelay(client, errors.New("it does not serve at the moment: see pgquorum status"))
		return
	}
	// The gateway sets Loopback for a client from localhost, and OwnUser for one on the socket that is root or its own
	// user.
	isOtherUser := !request.Loopback.IsValid() && !request.OwnUser
	if isOtherUser {
		answerRelay(client, nil)
		r.serveOtherUser(ctx, client)
		return
	}
	server, err := r.dialPostgres(ctx, request)
	answerRelay(client, err)
	if err == nil {
		relay(ctx, client, server)
	}
}

func (r *Receiver) dialPostgres(ctx context.Context, request relayRequest) (net.Conn, error) {
	socket, port, err := r.Postgres.LocalAddress()
	switch {
	case err != nil:
		return nil, err
	case !request.Loopback.IsValid():
		return dialUnix(ctx, socket)
	case !slices.Contains(loopbacks, request.Loopback):
		return nil, lastingError{fmt.Errorf("%s is no loopback address", request.Loopback)} // not retried
	}
	return dialLoopback(ctx, request.Loopback, port)
}

// serveOtherUser serves a client of the socket that cannot act as the node's user. Postgres sees that user all the same,
// so the client must not get a login that depends on it.
func (r *Receiver) serveOtherUser(ctx context.Context, client net.Conn) {
	_ = client.SetDeadline(time.Now().Add(loginTimeout))
	server, err := r.beginLogin(ctx, client)
	if err != nil {
		_, _ = client.Write(fatalResponse(err)) // fails only if the client has gone
		return
	}
	_ = client.SetDeadline(time.Time{})
	relay(ctx, client, server)
}

// fatalResponse is the ErrorResponse for a failed login. Unless the error has a code, it is that of a server which is starting.
func fatalResponse(err error) []byte {
	var refusal *pgsession.RefusedError
	if !errors.As(err, &refusal) {
		errors.As(pgsession.Refusal("57P03", err.Error()), &refusal)
	}
	return refusal.Message
}

// beginLogin passes the client's first packet to Postgres, unless the client would gain by the node's user.
func (r *Receiver) beginLogin(ctx context.Context, client net.Conn) (net.Conn, error) {
	packet, login, err := pgsession.ReadLocalStartup(client)
	if err != nil {
		return nil, err
	}
	socket, err := r.publicSocket()
	if err != nil {
		return nil, err
	}
	isCancelRequest := login == nil
	if isCancelRequest {
		return dialAndSend(ctx, socket, packet)
	}
	outdated, err := r.checkNotPeer(ctx, login)
	if err != nil {
		return nil, err
	}
	server, err := dialAndSend(ctx, socket, packet)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	err = confirmRules(client, server, outdated)
	if err != nil {
		_ = server.Close()
		return nil, err
	}
	return server, nil
}

// publicSocket returns Postgres' socket if every user may connect to it. The client's groups are not known here.
func (r *Receiver) publicSocket() (string, error) {
	socket, _, err := r.Postgres.LocalAddress()
	if err != nil {
		return "", err
	}
	info, err := os.Stat(socket)
	if err != nil {
		return "", err
	}
	const writableByOthers = 0o002
	if info.Mode()&writableByOthers == 0 {
		return "", pgsession.Refusal("28000", "unix_socket_permissions does not admit every user: run the client as root or as the server's user")
	}
	return socket, nil
}

// checkNotPeer refuses a login by peer authentication. It waits briefly if Postgres has yet to load an edit of the rules.
func (r *Receiver) checkNotPeer(ctx context.Context, login *clientauth.Login) (outdated func() bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	usesPeer, outdated, err := r.Postgres.UsesPeer(ctx, login)
	for pace := poll.Begin(10 * retryDelay); err != nil && pace.Next(ctx); {
		usesPeer, outdated, err = r.Postgres.UsesPeer(ctx, login)
	}
	if err != nil {
		return nil, err
	}
	if usesPeer {
		return nil, pgsession.Refusal("28000", fmt.Sprintf("peer authentication failed for user %q: through the relay to the primary %s, "+
			"it works only for root and the server's user", login.User, r.Self))
	}
	return outdated, nil
}

func dialAndSend(ctx context.Context, socket string, packet []byte) (net.Conn, error) {
	server, err := dialUnix(ctx, socket)
	if err != nil {
		return nil, err
	}
	_, _ = server.Write(packet) // if Postgres has hung up, the reason can still be read
	return server, nil
}

// confirmRules closes this race:
//
//  1. The login is judged by a rule with trust.
//  2. The operator changes that rule to peer, and Postgres loads it.
//  3. The backend starts, and admits the client as the node's user.
//
// A backend keeps the rules of its start. So if the files are still the same when it has sent a byte, it uses those
// that were judged. The client then gets that byte.
func confirmRules(client, server net.Conn, outdated func() bool) error {
	first := make([]byte, 1)
	_ = server.SetDeadline(time.Now().Add(loginTimeout))
	_, err := io.ReadFull(server, first)
	if err != nil {
		return fmt.Errorf("begin the login: %w", err)
	}
	if outdated() {
		return errors.New("pg_hba.conf has changed during the login: try again")
	}
	_, err = client.Write(first)
	return errors.Join(err, server.SetDeadline(time.Time{}))
}
