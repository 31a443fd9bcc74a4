// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// fakeLeaseHost is a node that serves if it is told to.
type fakeLeaseHost struct {
	serves bool
	ended  chan []clientauth.Claim
}

func (fakeLeaseHost) PrimaryLease() time.Duration   { return 0 }
func (h fakeLeaseHost) Serves(context.Context) bool { return h.serves }

func (h fakeLeaseHost) EndBackends(_ context.Context, claims []clientauth.Claim, _ string) {
	h.ended <- claims
}

// grantLeases makes node a do so, and returns what it ends.
func (l *lab) grantLeases(serves bool) <-chan []clientauth.Claim {
	host := fakeLeaseHost{serves, make(chan []clientauth.Claim, 10)}
	l.a.server.Leases = NewLeases(host)
	go l.a.server.Leases.Run(l.t.Context(), nil)
	return host.ended
}

func (l *lab) awaitGateway(what string, holds func() bool) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), 2*testTimeout)
	defer cancel()
	if poll.Until(ctx, time.Millisecond, func() (bool, error) { return l.g.withTable(func(*routingTable) bool { return holds() }), nil }) != nil {
		l.t.Fatal("in vain, the test waits for " + what)
	}
}

// loginAndRun returns a client that has had the answer to a statement.
func (l *lab) loginAndRun(sql string) *pgconn.HijackedConn {
	c := l.login()
	_ = c.Conn.SetDeadline(time.Now().Add(3 * testTimeout))
	if sql != "" {
		query(c, sql)
		readUntilReady(l.t, c)
	}
	return c
}

// TestLapsedLease: a client that may have a lock is disconnected. An answer to another waits, and passes once the lease is renewed.
func TestLapsedLease(t *testing.T) {
	t.Parallel()
	received, answer := make(chan struct{}), make(chan struct{})
	l := newSessionLab(t, time.Minute, func(b *pgproto3.Backend, _ net.Conn) {
		for {
			m, err := b.Receive()
			if err != nil {
				return
			}
			if q, isQuery := m.(*pgproto3.Query); isQuery && q.String == "show slow" {
				close(received)
				<-answer
			}
			b.Send(&pgproto3.CommandComplete{CommandTag: []byte("SHOW")})
			b.Send(ready)
			_ = b.Flush()
		}
	}, nil, func(l *lab, _ *Options) { l.grantLeases(false) })
	l.waitPrimary("a")
	leader, waiting := l.loginAndRun("select pg_advisory_lock(1)"), l.loginAndRun("")
	query(waiting, "show slow")
	<-received
	l.cutOff()
	if code := firstErrorCode(t, leader); code != "57P01" {
		t.Errorf("the client with a lock gets %q", code)
	}
	close(answer)
	_ = waiting.Conn.SetReadDeadline(time.Now().Add(heartbeatInterval))
	if n, _ := waiting.Conn.Read(make([]byte, 1)); n > 0 {
		t.Fatal("an answer passes without a lease")
	}
	_ = waiting.Conn.SetReadDeadline(time.Now().Add(testTimeout))
	l.a.links.setBlocked(false)
	if code := readUntilReady(t, waiting); code != "" {
		t.Errorf("after the renewal, the waiting client gets %q", code)
	}
}

// TestRevokedLease: the node ends the claimed backend only after the relayed client was disconnected, and then gives a new lease.
func TestRevokedLease(t *testing.T) {
	t.Parallel()
	l, opt := labNodes(t, time.Minute)
	ended := l.grantLeases(true)
	l.a.server.Screen = func(context.Context, clientauth.Screen) (clientauth.Screening, error) {
		return clientauth.Screening{Verdict: clientauth.Admitted, Since: 1}, nil
	}
	l.run(opt)
	l.a.publish(view.Service{Epoch: 1, Writes: true})
	c := l.client()
	l.send(c, firstPacket)
	l.expect(c, "a"+firstPacket)
	var want clientauth.Claim
	l.awaitGateway("the claim", func() bool {
		for _, s := range l.g.conns {
			want = s.claim
		}
		return want.From.IsValid() && len(l.g.leases["a"].unsent) == 0
	})
	second := l.client() // its probe follows that claim on the link
	l.send(second, secondPacket)
	l.expect(second, "a"+secondPacket)
	l.cutOff()
	claims := <-ended
	if !peerClosed(c.(*net.TCPConn)) {
		t.Error("the client is still connected when its backend is ended")
	}
	if !slices.Contains(claims, want) {
		t.Errorf("the node ends %v, and not %v", claims, want)
	}
	l.a.links.setBlocked(false)
	c = l.client()
	l.send(c, firstPacket)
	l.expect(c, "a"+firstPacket)
}

// TestClaimedBackend: a claim matches one process, and never a client that merely has the gateway's address (PROTOCOL 16.54).
func TestClaimedBackend(t *testing.T) {
	const now = 1000
	at := netip.MustParseAddrPort
	machine, alias := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("127.74.0.1")
	byPort := func(from string) clientauth.Claim { return clientauth.Claim{From: at(from), StartedBy: 500} }
	for name, c := range map[string]struct {
		claim   clientauth.Claim
		alias   netip.Addr
		from    string
		started uint64
		matches bool
	}{
		"its PID":                   {claim: clientauth.Claim{PID: 7}, from: "192.0.2.1:1", started: now, matches: true},
		"another PID":               {claim: clientauth.Claim{PID: 8}, from: "192.0.2.1:1"},
		"a PID that is used again":  {claim: clientauth.Claim{PID: 7, StartedBy: 2 * now}, from: "192.0.2.1:1", started: now + 1},
		"another machine's PID":     {claim: clientauth.Claim{PID: 7, From: at("192.0.2.2:1")}, from: "192.0.2.2:1"},
		"its port":                  {claim: byPort("192.0.2.1:9"), from: "192.0.2.1:9", started: 500, matches: true},
		"another port":              {claim: byPort("192.0.2.1:9"), from: "192.0.2.1:8"},
		"a port that is used again": {claim: byPort("192.0.2.1:9"), from: "192.0.2.1:9", started: 501},
		"a port behind a NAT":       {claim: byPort("172.18.0.2:9"), from: "192.0.2.1:9"},
		"a tunnel's port":           {claim: byPort("172.18.0.2:9"), alias: alias, from: "127.74.0.1:9", matches: true},
	} {
		claim, identifies := localClaim(c.claim, machine, c.alias, now)
		if got := identifies && claim.Matches(clientauth.Backend{PID: 7, From: at(c.from)}, c.started); got != c.matches {
			t.Errorf("%s: it matches: %t", name, got)
		}
	}
}

// TestEndedConnectionAwaitsNoLease: the rest of a long message goes to the connection that had its start, even after that has
// ended. The client's goroutine must not wait there for a lease that is over.
func TestEndedConnectionAwaitsNoLease(t *testing.T) {
	_, opt := labNodes(t, time.Minute)
	g := New(opt)
	s := g.register(nil, ClientArrived{From: "192.0.2.1"})
	s.lease = &heldLease{}
	g.unregister(s)
	forwards := make(chan bool, 1)
	go func() { forwards <- s.awaitLease() }()
	select {
	case may := <-forwards:
		if may {
			t.Error("it forwards without a lease")
		}
	case <-time.After(testTimeout):
		t.Error("it still waits")
	}
}
