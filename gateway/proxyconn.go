// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// Gets a client a connection to a server. The routing machine (machine.go) decides under the gateway's lock, and must
// not block. So it leaves a command for the client's own goroutine, which dials and reports the result as an event.
// Only the latest command counts: a dial is given up as soon as the machine has chosen another server. A "spare" is a
// connection that has logged in at the server before its promotion, and takes the place of a dial.

// proxyConn is a client past its startup packet, and its connection to a server.
type proxyConn struct {
	id             ClientID
	port           PortKind
	session        *clientSession // whose spares it may use
	spare          *spare         // that server is; nil: none
	client         *net.TCPConn
	server         serverConn
	to             Target
	commands       chan connCommand // the machine's latest command
	cancelDial     context.CancelFunc
	dialTook       time.Duration // of the connection to the server: one round trip
	dialedAt       time.Time     // its backend is no older
	dialFailures   int
	cancelKey      []byte // the backend's cancel key, in a kept session; guarded by Gateway.mu
	encrypted      bool   // with cancelKey: that session uses TLS
	outlivesClient bool   // a CancelRequest, after which some drivers disconnect at once; see also routineWatch.visits
	kept           bool   // the client stays connected when the server connection ends

	lease *heldLease       // set before the command Forward, under Gateway.mu; nil: it needs none
	claim clientauth.Claim // of its backend; zero: none; guarded by Gateway.mu

	end         atomic.Pointer[serverEnd] // of server, for other goroutines
	interrupted atomic.Bool
	aborted     atomic.Bool // see abortServerConn
}

// connCommand is a machine action addressed to one connection.
type connCommand struct {
	Action
	ctx context.Context // of a Dial; cancelled by the next command
}

// sendCommand replaces the connection's pending command. The caller holds Gateway.mu.
func (s *proxyConn) sendCommand(a Action) {
	if s.cancelDial != nil {
		s.cancelDial()
	}
	o := connCommand{Action: a}
	if dial, ok := a.(Dial); ok {
		o.ctx, s.cancelDial = context.WithTimeout(context.Background(), dial.To.dialTimeout())
	}
	select {
	case <-s.commands:
	default:
	}
	s.commands <- o
}

// interrupt stops the connection from another goroutine. No more client data reaches the server, but pending responses
// still reach the client.
func (s *proxyConn) interrupt() {
	now := time.Now()
	s.interrupted.Store(true)
	_ = s.server.SetWriteDeadline(now)
	_ = s.server.SetReadDeadline(now.Add(flushGrace))
	if s.kept {
		return
	}
	_ = s.client.SetReadDeadline(now)
	_ = s.client.SetWriteDeadline(now.Add(flushGrace))
}

// acquireServer executes the machine's commands until the client may be forwarded. Otherwise it returns the reason for
// rejection.
func (g *Gateway) acquireServer(ctx context.Context, s *proxyConn, d PortKind, until time.Time) (why string) {
	began := time.Now()
	limit := time.NewTimer(time.Until(until))
	defer limit.Stop()
	check := time.NewTicker(leftCheckInterval)
	defer check.Stop()
	why = reasonNoPrimary
	for {
		select {
		case <-ctx.Done():
			return why
		case <-check.C:
			if s.clientLeft() {
				return why
			}
		case <-limit.C:
			// The client's time does not run while a switchover waits for open transactions, or while the logins ahead
			// of it advance. patience returns what is left by that count.
			switch more := g.patience(d, true); {
			case more > 0:
				limit.Reset(more)
				continue
			case why == reasonNoPrimary && g.Primary() != "": // there is a primary, and the client is still in the backlog
				limit.Reset(g.opt.Wait)
				continue
			case g.BlockedReason() != "":
				why = reasonBlocked
			}
			return why
		case o := <-s.commands:
			switch a := o.Action.(type) {
			case Forward:
				if took := time.Since(began); took > minCountedWait {
					g.countWait(d, took)
				}
				return ""
			case Dial:
				s.closeServer()
				if s.clientLeft() { // spare the new primary a useless connection
					return why
				}
				if !g.executeDial(o.ctx, s, a) {
					why = reasonUnreachable
				}
			default:
				s.closeServer()
			}
		}
	}
}

// executeDial dials a server, and reports the result to the machine and the caller.
func (g *Gateway) executeDial(ctx context.Context, s *proxyConn, a Dial) bool {
	s.spare = nil
	if a.Spare {
		g.connectSpare(s, a)
		return true
	}
	if err := s.dial(ctx, a); err != nil {
		g.opt.Log.Debug("could not connect to a server", "peer", string(a.To.Node), "err", err)
		g.handleClientEvent(DialFailed{Client: s.id, Try: a.Try})
		return false
	}
	g.handleClientEvent(Connected{Client: s.id, Try: a.Try})
	return true
}

// connectSpare makes a session's spare its connection. If that was closed meanwhile, the client queues for a login.
func (g *Gateway) connectSpare(s *proxyConn, a Dial) {
	g.mu.Lock()
	defer g.mu.Unlock()
	s.spare = g.spares.take(s.session, a.To)
	if s.spare == nil {
		g.execute(g.m.Step(DialFailed{Client: s.id, Try: a.Try}))
		return
	}
	s.setServer(s.spare.conn, a.To)
	g.execute(g.m.Step(Connected{Client: s.id, Try: a.Try}))
}

// clientLeft reports whether nobody waits for this connection any more.
func (s *proxyConn) clientLeft() bool {
	return !s.outlivesClient && peerClosed(s.client)
}

func (s *proxyConn) closeServer() {
	if s.server != nil {
		_ = s.server.Close()
		s.server = nil
		s.end.Store(nil)
	}
}

// dial connects to a server. The machine's next command aborts it, because a dead container's address drops packets.
// After a failure it pauses, so that retries do not spin.
func (s *proxyConn) dial(ctx context.Context, a Dial) error {
	began := time.Now()
	c, roundTrip, err := a.To.dial(ctx)
	if err != nil {
		s.dialFailures++
		poll.Sleep(ctx, retryDelayAfter(s.dialFailures))
		return err
	}
	s.dialedAt, s.dialTook = began, roundTrip
	s.setServer(c, a.To)
	return nil
}

func (s *proxyConn) setServer(c serverConn, to Target) {
	s.server, s.to = c, to
	s.end.Store(&serverEnd{to.Node, sourcePort(c)})
}

// peerClosed reports whether the client has closed its connection, even with unread data such as a TLS close_notify.
func peerClosed(client syscall.Conn) bool {
	raw, err := client.SyscallConn()
	if err != nil {
		return true
	}
	closed := false
	err = raw.Control(func(fd uintptr) {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		closed = n > 0 && err == nil
	})
	return closed || err != nil
}

// register assigns an ID to a client and queues it for a server. It returns nil at the client limit.
func (g *Gateway) register(client *net.TCPConn, e ClientArrived) *proxyConn {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.conns) >= g.maxClients {
		return nil
	}
	g.lastID++
	s := &proxyConn{id: g.lastID, port: e.Door, client: client, commands: make(chan connCommand, 1)}
	g.conns[s.id] = s
	e.Client = s.id
	if e.From == "" {
		e.From = remoteAddress(client).Addr().String()
	}
	g.execute(g.m.Step(e))
	return s
}

// unregister removes a client from the gateway and its machine.
func (g *Gateway) unregister(s *proxyConn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.execute(g.m.Step(ClientLeft{Client: s.id}))
	delete(g.conns, s.id)
	s.interrupted.Store(true) // nothing interrupts it from now on, and its lease may never be renewed
	s.releaseClaim()
}
