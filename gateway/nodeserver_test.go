// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/internal/lookup"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// TestSlowLogins: a node still answers probes while login lookups hang.
func TestSlowLogins(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries)
	l.a.setLogin(func(context.Context, string) (LoginInfo, error) {
		<-t.Context().Done() // past the lookup's timeout, so a probe that waits for it is never answered
		return LoginInfo{}, t.Context().Err()
	})
	c, err := l.g.dialNode(t.Context(), &lookup.Dialer{}, l.g.opt.Nodes[0])
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for i := range uint64(2 * maxLookups) {
		if err := writeLine(c, LinkRequest{Login: &LoginLookup{Ticket: i, User: "app"}}); err != nil {
			t.Fatal(err)
		}
	}
	if err := writeLine(c, LinkRequest{Ask: 7}); err != nil {
		t.Fatal(err)
	}
	_ = c.SetReadDeadline(time.Now().Add(testTimeout))
	answered := false
	_ = readLines(c, func(n NodeUpdate, _ int) {
		if answered = answered || n.Answer == 7; answered {
			_ = c.SetReadDeadline(time.Now())
		}
	})
	if !answered {
		t.Error("the node does not report whether it serves")
	}
}

// TestUnpreparedGateway: the primary knows beforehand that a switchover must wait for a gateway with sessions, however
// late that gateway answers the announcement (PROTOCOL 10.1.c).
func TestUnpreparedGateway(t *testing.T) {
	t.Parallel()
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries)
	l.login()
	for _, c := range []struct {
		service view.Service
		open    int64
	}{{view.Service{Epoch: 1, Writes: true}, 1}, {view.Service{Epoch: 1, Holds: true}, 0}, {view.Service{Epoch: 1, Writes: true}, 1}} {
		l.a.publish(c.service)
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		if err := poll.Until(ctx, time.Millisecond, func() (bool, error) { return l.a.open.Load() == c.open, nil }); err != nil {
			t.Fatalf("with %+v the primary waits for %d transactions, want %d", c.service, l.a.open.Load(), c.open)
		}
	}
}

// TestFlood: a holder of the gateway key gets a bounded share of PID 1's CPU, even with all links (PROTOCOL 16.1). Time
// is virtual.
func TestFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, l := NewNodeServer(nil, slog.New(slog.DiscardHandler)), &linkedGateway{}
		for h.links[l] = true; len(h.links) < maxGateways; {
			h.links[&linkedGateway{}] = true
		}
		near, far := net.Pipe()
		const many = 1000
		go func() {
			_ = writeLine(far, LinkRequest{Self: &view.Gateway{Name: "db", Ports: make([]view.GatewayPort, 2)}})
			_ = writeLine(far, LinkRequest{Self: &view.Gateway{Name: "ports", Ports: make([]view.GatewayPort, maxStatsPorts+1)}})
			_ = writeLine(far, LinkRequest{Self: &view.Gateway{Name: strings.Repeat("x", maxStatsBytes)}})
			_ = far.SetWriteDeadline(time.Time{})
			_, _ = far.Write([]byte(strings.Repeat("{}\n", many)))
			_ = far.Close()
		}()
		began := time.Now()
		_ = h.readMessages(t.Context(), near, l, netip.MustParseAddr("10.0.0.1"))
		if took := time.Since(began); took < many*maxGateways*lineCost-lineBurst {
			t.Errorf("%d lines are read in %s", many, took)
		}
		if all := h.Gateways(); len(all) != 1 || all[0].Name != "db" {
			t.Errorf("the node keeps %.200v", all)
		}
	})
}

// TestBlockedGateway: a gateway routes no client to a node whose pg_hba.conf trusts the gateway's address, and reports
// why.
func TestBlockedGateway(t *testing.T) {
	key := []byte("a key that is stretched elsewhere")
	id, err := certs.Key{Clean: key}.Gateway("gateway")
	if err != nil {
		t.Fatal(err)
	}
	a, at := startNode(t, "a", key)
	a.server.Shut = func(_ context.Context, from netip.Addr) string { return from.String() + " is trusted" }
	a.setService(view.Service{Epoch: 1, Writes: true, Reads: true})
	g := New(Options{Loopback: true, Wait: testTimeout, Log: slog.New(slog.DiscardHandler), Nodes: []Node{at}, TLS: func(n cluster.NodeName) *tls.Config { return id.ClientTLS(n) }})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- g.Run(ctx, map[PortKind]net.Listener{ToPrimary: listen(t)}) }()
	for deadline := time.Now().Add(testTimeout); g.BlockedReason() == "" && g.Primary() == "" && time.Now().Before(deadline); {
		time.Sleep(time.Millisecond)
	}
	if why := g.BlockedReason(); !strings.Contains(why, "a blocks this gateway: 127.0.0.1 is trusted") || g.Primary() != "" {
		t.Errorf("clients are routed to %q, although %q", g.Primary(), why)
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// TestSampleIsNewerThanProbe: a sample in progress never answers a probe that arrived after it started.
func TestSampleIsNewerThanProbe(t *testing.T) {
	began, epoch := make(chan bool), make(chan cluster.Epoch)
	h := NewNodeServer(func(context.Context) (view.Service, error) {
		began <- true
		return view.Service{Epoch: <-epoch}, nil
	}, slog.New(slog.DiscardHandler))
	got := make(chan cluster.Epoch, 2)
	ask := func() {
		s, err := h.sampleService(t.Context())
		if err != nil {
			t.Error(err)
		}
		got <- s.Epoch
	}
	next := func() *serviceSample { h.mu.Lock(); defer h.mu.Unlock(); return h.nextSample }
	go ask()
	if <-began; next() != nil {
		t.Fatal("the next probe would be answered by a sample that has already started")
	}
	go ask()
	for next() == nil {
		time.Sleep(time.Millisecond)
	}
	epoch <- 1
	if first := <-got; first != 1 {
		t.Errorf("the first one received epoch %d", first)
	}
	<-began
	epoch <- 2
	if second := <-got; second != 2 {
		t.Errorf("the second one received epoch %d", second)
	}
}

// TestBlockedGatewayKeepsSessions: a node that blocks a gateway accepts no new clients from it. Existing sessions
// continue, as on port 5434.
func TestBlockedGatewayKeepsSessions(t *testing.T) {
	var blocked atomic.Bool
	l := newSessionLab(t, 2*time.Second, answerQueries, answerQueries, func(l *lab, _ *Options) {
		l.a.server.Shut = func(context.Context, netip.Addr) string {
			if blocked.Load() {
				return "a line of pg_hba.conf"
			}
			return ""
		}
	})
	c := l.login()
	query(c, "select 1")
	readUntilReady(t, c)
	blocked.Store(true)
	l.a.server.Changed()
	for end := time.Now().Add(testTimeout); l.g.BlockedReason() == ""; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("not shut")
		}
	}
	query(c, "select 1")
	if m, err := c.Frontend.Receive(); err != nil {
		t.Fatal(err)
	} else if e, ok := m.(*pgproto3.ErrorResponse); ok {
		t.Errorf("an existing session receives: %s %s %s", e.Severity, e.Code, e.Message)
	}
}

// TestPublishedPort: the port that a machine publishes does not exist on the network of the node's container.
func TestPublishedPort(t *testing.T) {
	const own, published = 5432, 7433
	ln := listen(t)
	link, err := new(net.Dialer).DialContext(t.Context(), "tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer link.Close()
	for _, c := range []struct {
		dialled          string
		directPort, want int
	}{{"127.0.0.1", own, own}, {"10.0.0.1", own, published}, {"127.0.0.1", 0, published}} {
		table := newRoutingTable()
		table.addLink("a", 1, c.dialled)
		server := NodeServer{DirectPort: c.directPort}
		table.applyUpdate("a", 1, NodeUpdate{Port: published, Direct: server.directAddress(link)})
		if got := table.target("a", false).Port; got != c.want {
			t.Errorf("%+v: port %d", c, got)
		}
	}
}
