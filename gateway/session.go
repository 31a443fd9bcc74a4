// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/gateway/pgsession"
)

const (
	speakLimit  = time.Minute            // for a client's first message; Postgres waits as long
	serverLimit = time.Second            // to connect to Postgres
	loginLimit  = 100 * time.Millisecond // after which others may call the server, whether the client has logged in or not
	lastWords   = 50 * time.Millisecond  // for what a server had answered before the session's end
	againAfter  = 20 * time.Millisecond  // a server that was not reached is not tried again before that
	notable     = 5 * time.Millisecond   // who got a server sooner has not waited

	loginAnswers = 5 // of the server, until a client with TLS and a password has logged in

	firstMin  = 8       // bytes of a client's first message
	firstMax  = 1 << 14 // Postgres takes less; a client that begins with TLS at once may send as much
	tlsHeader = 5
)

// Why a client was refused, in the words that package api publishes.
const (
	noPrimary   = "no primary"
	unreachable = "unreachable"
	tooMany     = "too many"
	shutOut     = "shut"
)

// keepAlive finds peers that have gone without a word.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 30 * time.Second, Interval: 10 * time.Second, Count: 3}

// openFiles is how many files this process may have open.
func openFiles() uint64 {
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return 1024
	}
	return files.Cur
}

// room is how many clients may be connected without a word, and how many with one, so that the process never runs out of files. A client
// with a server takes two.
func room(files uint64) (silent, speaking int) {
	const (
		others = 100     // files that are no client's
		most   = 1 << 12 // silent ones: each may hold firstMax of memory
	)
	n := int(min(files, 1<<20))
	silent = min(n/10, most)
	return silent, max(1, (n-silent-others)/2)
}

// session is a client that has spoken.
type session struct {
	id             ClientID
	client, server *net.TCPConn
	to             Target
	orders         chan order // the last one that the machine gave
	cancel         context.CancelFunc
	key            []byte // by which its server's statements are cancelled, if it is kept; under the gateway's lock
	cancels        bool   // it asks to cancel a statement: some drivers say that and leave at once
	kept           bool   // the client stays when the server ends
}

// order is an action of the machine for one session.
type order struct {
	Action
	ctx context.Context // of a Dial; the next order ends it
}

// order tells the session what to do instead of what it was told before. The gateway's lock is held.
func (s *session) order(a Action) {
	if s.cancel != nil {
		s.cancel()
	}
	o := order{Action: a}
	if _, ok := a.(Dial); ok {
		o.ctx, s.cancel = context.WithTimeout(context.Background(), serverLimit)
	}
	select {
	case <-s.orders:
	default:
	}
	s.orders <- o
}

// end ends a session from outside. Nothing more of the client's reaches the server. What the server had answered still reaches
// the client.
func (s *session) end() {
	now := time.Now()
	_ = s.server.SetWriteDeadline(now)
	_ = s.server.SetReadDeadline(now.Add(lastWords))
	if s.kept {
		return
	}
	_ = s.client.SetReadDeadline(now)
	_ = s.client.SetWriteDeadline(now.Add(lastWords))
}

// serve is one client's connection, from its first byte to its end.
func (g *Gateway) serve(ctx context.Context, client *net.TCPConn, d Door) {
	defer func() { _ = client.Close() }()
	_ = client.SetKeepAliveConfig(keepAlive) // without it a dead peer is found later
	first := g.hear(ctx, client)
	if first == nil {
		return // a health check that only connects costs the server nothing
	}
	if g.opt.TLSOnly {
		if first = g.secured(ctx, client, first); first == nil {
			return
		}
	}
	until := time.Now().Add(g.opt.Wait)
	if d == ToPrimary && g.keeps(ctx, client, until) {
		g.hold(ctx, client, first)
		return
	}
	s := g.enter(client, d)
	if s == nil {
		g.refused(d, tooMany)
		g.refuse(client, first, noRoom, "the gateway has too many clients")
		return
	}
	s.cancels = binary.BigEndian.Uint32(first[4:]) == pgsession.CancelRequest
	if why := g.reach(ctx, s, d, until); why != "" {
		g.leave(s) // before the client is told, who may be slow: others wait for its place
		s.hangUp()
		if ctx.Err() == nil {
			g.refused(d, why)
			g.refuse(client, first, cannotConnect, "the gateway found no server within "+g.opt.Wait.String()+": "+why)
		}
		return
	}
	defer g.leave(s)
	defer func() { _ = s.server.Close() }()
	defer context.AfterFunc(ctx, s.end)()
	if _, err := s.server.Write(first); err == nil {
		g.relay(s)
	}
}

// hear reads a client's first message, and no byte more. It is whole, so a server that is called answers it at once, and nobody can
// make the others wait. Nil: the client has said nothing that Postgres would understand.
func (g *Gateway) hear(ctx context.Context, client *net.TCPConn) []byte {
	g.silent.Add(client)
	defer g.silent.Remove(client)
	defer context.AfterFunc(ctx, func() { _ = client.Close() })()
	_ = client.SetReadDeadline(time.Now().Add(speakLimit))
	head := make([]byte, firstMin)
	if _, err := io.ReadFull(client, head); err != nil {
		return nil
	}
	n := int(binary.BigEndian.Uint32(head))
	if head[0] == pgsession.DirectTLS {
		n = tlsHeader + int(binary.BigEndian.Uint16(head[3:]))
	}
	if n < firstMin || n > firstMax {
		return nil
	}
	first := append(make([]byte, 0, n), head...)[:n]
	if _, err := io.ReadFull(client, first[firstMin:]); err != nil || client.SetReadDeadline(time.Time{}) != nil {
		return nil
	}
	return first
}

// keeps reports whether the nodes let sessions be kept. It waits until one has said so.
func (g *Gateway) keeps(ctx context.Context, client *net.TCPConn, until time.Time) (yes bool) {
	known := false
	for {
		if g.table(func(t *table) bool { yes, known = t.keeps(); return known }) || time.Now().After(until) || ctx.Err() != nil || gone(client) {
			return yes
		}
		time.Sleep(againAfter)
	}
}

// reach carries out what the machine orders until the client may speak to the server. Otherwise it returns why not.
func (g *Gateway) reach(ctx context.Context, s *session, d Door, until time.Time) (why string) {
	began := time.Now()
	limit := time.NewTimer(time.Until(until))
	defer limit.Stop()
	why = noPrimary
	for {
		select {
		case <-ctx.Done():
			return why
		case <-limit.C:
			switch {
			case why == noPrimary && g.Primary() != "": // many have waited, and it is not this client's turn yet
				limit.Reset(g.opt.Wait)
				continue
			case g.Shut() != "":
				why = shutOut
			}
			return why
		case o := <-s.orders:
			switch a := o.Action.(type) {
			case Speak:
				if took := time.Since(began); took > notable {
					g.waited(d, took)
				}
				return ""
			case Dial:
				s.hangUp()
				if !s.cancels && gone(s.client) { // a new primary has enough to do with those who still wait
					return why
				}
				if err := s.dial(o.ctx, a.To); err != nil {
					why = unreachable
					g.opt.Log.Debug("a server was not reached", "peer", string(a.To.Node), "err", err)
					g.step(Unreached{Client: s.id, Try: a.Try})
				} else {
					g.step(Connected{Client: s.id, Try: a.Try})
				}
			default:
				s.hangUp()
			}
		}
	}
}

func (s *session) hangUp() {
	if s.server != nil {
		_ = s.server.Close()
		s.server = nil
	}
}

// dial connects to a server. It gives up as soon as the machine orders something else: the address of a container that has just died
// swallows connections. If the server refuses, dial takes a moment, so that the next try does not follow at once.
func (s *session) dial(ctx context.Context, to Target) error {
	dialer := net.Dialer{KeepAliveConfig: keepAlive}
	c, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(to.Host, strconv.Itoa(to.Port)))
	if err != nil {
		select {
		case <-ctx.Done():
		case <-time.After(againAfter):
		}
		return err
	}
	s.server, s.to = c.(*net.TCPConn), to
	return nil
}

// gone reports whether a client has closed its connection, also if its last bytes are unread: TLS says goodbye first.
func gone(client *net.TCPConn) bool {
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
