// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/certs"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/connlimit"
	"github.com/pgquorum/pgquorum/lookup"
)

// What clients say first: its length comes before it.
const (
	hello = "\x00\x00\x00\x09hello"
	again = "\x00\x00\x00\x09again"
)

// patience is for what happens at once: a test that needs it fails.
const patience = 10 * time.Second

// node is process 1 of a node with a Postgres that says its node's name, and then repeats what it hears.
type node struct {
	name  string
	host  *Host
	now   atomic.Pointer[view.Service]
	nodes atomic.Pointer[[]Node] // that it knows
	port  int
	links *gated
	conns atomic.Int64 // that Postgres has had
	heard atomic.Int64 // bytes
}

// says makes a node do something else for clients, and tells the gateways.
func (n *node) says(s view.Service) {
	n.turns(s)
	n.host.Changed()
}

// turns is says without telling anybody.
func (n *node) turns(s view.Service) {
	s.Port = n.port
	n.now.Store(&s)
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	return ln
}

func startNode(t *testing.T, name string, key []byte) (*node, Node) {
	t.Helper()
	id, err := certs.Gateway(cluster.NodeName(name), key)
	if err != nil {
		t.Fatal(err)
	}
	conf := id.ServerTLS()
	conf.NextProtos = []string{Protocol}
	links, postgres := &gated{Listener: listen(t)}, listen(t)
	n := &node{name: name, links: links, port: postgres.Addr().(*net.TCPAddr).Port}
	n.turns(view.Service{})
	n.host = NewHost(func(context.Context) (view.Service, error) { return *n.now.Load(), nil }, slog.New(slog.DiscardHandler))
	n.nodes.Store(&[]Node{})
	n.host.Nodes = func() []Node { return *n.nodes.Load() }
	go each(links, func(c net.Conn) { n.host.Serve(t.Context(), tls.Server(c, conf)) })
	go each(postgres, func(c net.Conn) {
		n.conns.Add(1)
		b := make([]byte, 100)
		for said := false; ; said = true {
			k, err := c.Read(b)
			if err != nil {
				return
			}
			n.heard.Add(int64(k))
			if !said {
				_, _ = c.Write([]byte(n.name))
			}
			_, _ = c.Write(b[:k])
		}
	})
	return n, Node{Name: cluster.NodeName(name), Address: links.Addr().String()}
}

func each(ln net.Listener, serve func(net.Conn)) {
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			serve(c)
		}()
	}
}

// lab is a gateway for the nodes a and b.
type lab struct {
	t       *testing.T
	a, b    *node
	g       *Gateway
	address string
	stop    func() error
}

func newLab(t *testing.T, wait time.Duration) *lab {
	t.Helper()
	l, opt := labNodes(t, wait)
	l.run(opt)
	return l
}

var labKey = []byte("a key that is stretched elsewhere")

// labNodes starts the nodes, and returns what a gateway for them is made of.
func labNodes(t *testing.T, wait time.Duration) (*lab, Options) {
	t.Helper()
	id, err := certs.Gateway("gateway", labKey)
	if err != nil {
		t.Fatal(err)
	}
	l := &lab{t: t}
	opt := Options{Loopback: true, Wait: wait, Log: slog.New(slog.DiscardHandler), Nodes: make([]Node, 2), TLS: func(n cluster.NodeName) *tls.Config { return id.ClientTLS(n) }}
	l.a, opt.Nodes[0] = startNode(t, "a", labKey)
	l.b, opt.Nodes[1] = startNode(t, "b", labKey)
	return l, opt
}

// run starts the gateway.
func (l *lab) run(opt Options) {
	door := listen(l.t)
	l.address = door.Addr().String()
	ctx, cancel := context.WithCancel(l.t.Context())
	ended := make(chan error, 1)
	l.g = New(opt)
	go func() { ended <- l.g.Run(ctx, map[Door]net.Listener{ToPrimary: door}) }()
	l.stop = func() error { cancel(); return <-ended }
	l.t.Cleanup(cancel)
}

func (l *lab) client() net.Conn {
	l.t.Helper()
	c, err := net.Dial("tcp", l.address)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(patience))
	return c
}

func (l *lab) say(c net.Conn, text string) {
	l.t.Helper()
	if _, err := c.Write([]byte(text)); err != nil {
		l.t.Fatal(err)
	}
}

func (l *lab) expect(c net.Conn, want string) {
	l.t.Helper()
	b := make([]byte, len(want))
	if n, err := io.ReadFull(c, b); err != nil || string(b) != want {
		l.t.Fatalf("the client reads %q (%v), want %q", b[:n], err, want)
	}
}

// TestSmallerCluster: a gateway may list nodes that the cluster does not have yet. It does not wait for them.
func TestSmallerCluster(t *testing.T) {
	l, opt := labNodes(t, patience)
	l.a.nodes.Store(&[]Node{opt.Nodes[0]})
	l.a.turns(view.Service{Cluster: "one", Epoch: 1, Writes: true})
	l.run(opt)
	c := l.client()
	l.say(c, hello)
	l.expect(c, "a"+hello)
}

// TestChangeOfPrimary: a newcomer waits for the first primary. Its session ends when a later epoch has begun, and the next one is with
// the new primary, although the old one still says that it serves.
func TestChangeOfPrimary(t *testing.T) {
	l := newLab(t, patience)
	c := l.client()
	l.say(c, hello)
	l.a.says(view.Service{Epoch: 1, Writes: true})
	l.expect(c, "a"+hello)
	l.say(c, "more")
	l.expect(c, "more")
	l.b.says(view.Service{Epoch: 2})
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Fatalf("the old session: %v, want its end", err)
	}
	c = l.client()
	l.say(c, again)
	l.b.says(view.Service{Epoch: 2, Writes: true})
	l.expect(c, "b"+again)
	if err := l.stop(); err != nil {
		t.Errorf("a gateway that is asked to stop: %v", err)
	}
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("a session of a gateway that has stopped: %v, want its end", err)
	}
}

// TestAskedBeforeTheFirstByte: a primary that has lost its role, and has not told the gateway yet, gets none of a client's bytes.
func TestAskedBeforeTheFirstByte(t *testing.T) {
	l := newLab(t, patience)
	l.a.says(view.Service{Epoch: 1, Writes: true})
	c := l.client()
	l.say(c, hello)
	l.expect(c, "a"+hello)
	l.a.turns(view.Service{Epoch: 1})
	c = l.client()
	l.say(c, again)
	_ = c.SetReadDeadline(time.Now().Add(2 * heartbeat)) // by then a has been asked
	if n, err := c.Read(make([]byte, 1)); err == nil {
		t.Fatalf("the client reads %d bytes although nobody is primary", n)
	}
	_ = c.SetReadDeadline(time.Now().Add(patience))
	l.b.says(view.Service{Epoch: 2, Writes: true})
	l.expect(c, "b"+again)
	if n := l.a.heard.Load(); n != int64(len(hello)) {
		t.Errorf("the old primary has got %d bytes", n)
	}
}

// TestSilentClient: who connects and says nothing costs the server no connection.
func TestSilentClient(t *testing.T) {
	l := newLab(t, patience)
	l.a.says(view.Service{Epoch: 1, Writes: true})
	silent, c := l.client(), l.client()
	l.say(c, hello)
	l.expect(c, "a"+hello)
	_ = silent.Close()
	if n := l.a.conns.Load(); n != 1 {
		t.Errorf("the server has had %d connections, want 1", n)
	}
}

// TestClientThatGaveUp: who has left while there was no primary costs the new one no connection.
func TestClientThatGaveUp(t *testing.T) {
	l := newLab(t, patience)
	for _, goodbye := range []string{"", "as a client with TLS says it"} {
		left := l.client()
		l.say(left, hello+goodbye)
		_ = left.Close()
	}
	c := l.client()
	l.say(c, hello)
	l.a.says(view.Service{Epoch: 1, Writes: true})
	l.expect(c, "a"+hello)
	if n := l.a.conns.Load(); n != 1 {
		t.Errorf("the server has had %d connections, want 1", n)
	}
}

// TestCancel: a request to cancel a statement arrives, although its client has left at once, as with tokio-postgres.
func TestCancel(t *testing.T) {
	l := newLab(t, patience)
	const request = "\x00\x00\x00\x10\x04\xd2\x16\x2eprocess+"
	c := l.client()
	l.say(c, request)
	_ = c.Close()
	l.a.says(view.Service{Epoch: 1, Writes: true})
	for deadline := time.Now().Add(patience); l.a.heard.Load() < int64(len(request)); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the server has got %d bytes", l.a.heard.Load())
		}
	}
}

// TestBulk: more than any buffer holds goes through in both directions, and the client's end reaches the server.
func TestBulk(t *testing.T) {
	l := newLab(t, patience)
	l.a.says(view.Service{Epoch: 1, Writes: true})
	c := l.client()
	sent := append([]byte(hello), bytes.Repeat([]byte("0123456789abcdef"), 1<<16)...)
	go func() {
		_, _ = c.Write(sent)
		_ = c.(*net.TCPConn).CloseWrite()
	}()
	got, err := io.ReadAll(c)
	if err != nil || string(got) != "a"+string(sent) {
		t.Errorf("%d bytes came back of %d (%v)", len(got), len(sent), err)
	}
}

// TestNoPrimary: after the limit a real driver gets an error that says so, also when it would rather have TLS.
func TestNoPrimary(t *testing.T) {
	l := newLab(t, 50*time.Millisecond)
	for _, mode := range []string{"disable", "prefer"} {
		_, err := pgconn.Connect(t.Context(), "postgres://app@"+l.address+"/app?sslmode="+mode)
		if pg := (*pgconn.PgError)(nil); !errors.As(err, &pg) || pg.Code != cannotConnect {
			t.Errorf("sslmode=%s: %v", mode, err)
		}
	}
}

// TestSlowRefusal: who is told that there is no server, and does not listen, keeps nobody from the server that comes then.
func TestSlowRefusal(t *testing.T) {
	const wait = 500 * time.Millisecond
	l := newLab(t, wait)
	for range callingMax {
		c := l.client()
		l.say(c, "\x00\x00\x00\x08\x04\xd2\x16\x2f") // asks for TLS
		defer l.expect(c, "N")
	}
	time.Sleep(wait + 100*time.Millisecond)
	l.a.says(view.Service{Epoch: 1, Writes: true})
	c := l.client()
	l.say(c, hello)
	l.expect(c, "a"+hello)
}

// TestSilentAreSmall: strangers that send half a first message cannot use up the memory.
func TestSilentAreSmall(t *testing.T) {
	if silent, _ := room(1 << 20); silent*firstMax > 64<<20 {
		t.Errorf("%d of them may hold %d MB", silent, silent*firstMax>>20)
	}
}

// TestRefusedAreFew: those who are refused and do not go cannot use up the files of the process.
func TestRefusedAreFew(t *testing.T) {
	g := New(Options{})
	g.most, g.silent = 0, connlimit.New(1)
	var clients []net.Conn
	for range 2 {
		near, c := pair(t)
		go g.serve(t.Context(), near, ToPrimary)
		_ = c.SetDeadline(time.Now().Add(refuseLimit / 2))
		if _, err := c.Write([]byte("\x00\x00\x00\x08\x04\xd2\x16\x2f")); err != nil { // asks for TLS
			t.Fatal(err)
		}
		if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		clients = append(clients, c)
	}
	if _, err := clients[0].Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the first one is still there when the second comes")
	}
}

// TestNoLoopback: where Postgres trusts whoever comes from its own machine, every client of a gateway would be a superuser.
func TestNoLoopback(t *testing.T) {
	_, n := startNode(t, "a", []byte("key"))
	if _, err := New(Options{}).dial(t.Context(), &lookup.Dialer{}, n); !errors.Is(err, errLoopback) {
		t.Errorf("a link to a node at %s: %v", n.Address, err)
	}
}

// pair is both ends of a connection.
func pair(t *testing.T) (near, far *net.TCPConn) {
	t.Helper()
	ln := listen(t)
	c, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	a, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = a.Close(), c.Close() })
	return a.(*net.TCPConn), c.(*net.TCPConn)
}

// TestLastWords: when a session ends because there is a later epoch, the client still gets what the old primary had answered, "COMMIT"
// say. Without it he would do the same again. What he says himself reaches nobody.
func TestLastWords(t *testing.T) {
	clientEnd, client := pair(t)
	serverEnd, server := pair(t)
	if _, err := server.Write([]byte("COMMIT")); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Write([]byte("INSERT")); err != nil {
		t.Fatal(err)
	}
	s := &session{client: clientEnd, server: serverEnd}
	s.end()
	if _, err := s.server.Write([]byte("hello")); err == nil { // the first message, when the end comes just before it
		t.Error("the old primary can still be spoken to")
	}
	New(Options{}).relay(s)
	_ = clientEnd.Close()
	_ = client.SetDeadline(time.Now().Add(patience))
	if got, _ := io.ReadAll(client); string(got) != "COMMIT" {
		t.Errorf("the client gets %q", got)
	}
	if got, err := io.ReadAll(server); len(got) > 0 {
		t.Errorf("the old primary gets %q (%v)", got, err)
	}
}

// TestSlowClient: if a client does not read, its server has to wait. The gateway keeps nothing for it.
func TestSlowClient(t *testing.T) {
	clientEnd, _ := pair(t)
	serverEnd, server := pair(t)
	go New(Options{}).relay(&session{client: clientEnd, server: serverEnd})
	const much = 64 << 20 // the kernel keeps less
	block := make([]byte, 1<<20)
	for sent := 0; ; sent += len(block) {
		_ = server.SetWriteDeadline(time.Now().Add(500 * time.Millisecond))
		if _, err := server.Write(block); errors.Is(err, os.ErrDeadlineExceeded) {
			return
		} else if err != nil || sent > much {
			t.Fatalf("the server could send %d bytes (%v)", sent, err)
		}
	}
}

// TestDeadPeers: a client or server that has vanished without a word is found, so that it keeps no lock and no place.
func TestDeadPeers(t *testing.T) {
	l := newLab(t, patience)
	l.a.says(view.Service{Epoch: 1, Writes: true})
	c := l.client()
	l.say(c, hello)
	l.expect(c, "a"+hello)
	l.g.mu.Lock()
	defer l.g.mu.Unlock()
	if len(l.g.sessions) != 1 {
		t.Fatalf("%d sessions", len(l.g.sessions))
	}
	for _, s := range l.g.sessions {
		for who, end := range map[string]*net.TCPConn{"client": s.client, "server": s.server} {
			raw, err := end.SyscallConn()
			if err != nil {
				t.Fatal(err)
			}
			idle := 0
			if err := raw.Control(func(fd uintptr) { idle, _ = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_KEEPIDLE) }); err != nil || idle != 30 {
				t.Errorf("the %s is looked after when it has been silent for %d s (%v)", who, idle, err)
			}
		}
	}
}

// TestNodesComeAndGo: a gateway finds nodes of which others tell it, and forgets those that the primary does not know any more.
func TestNodesComeAndGo(t *testing.T) {
	l := newLab(t, patience)
	c, third := startNode(t, "c", []byte("a key that is stretched elsewhere"))
	a, b := l.g.opt.Nodes[0], l.g.opt.Nodes[1]
	c.nodes.Store(&[]Node{a, third})
	l.a.nodes.Store(&[]Node{a, b, third})
	c.says(view.Service{Epoch: 2, Writes: true})
	client := l.client()
	l.say(client, hello)
	l.expect(client, "c"+hello)
	for end := time.Now().Add(patience); ; time.Sleep(time.Millisecond) {
		l.g.mu.Lock()
		linked := slices.Sorted(maps.Keys(l.g.m.nodes))
		l.g.mu.Unlock()
		if slices.Equal(linked, []cluster.NodeName{"a", "c"}) {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("linked to %v", linked)
		}
	}
}
