// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// memberIdentities are those of the mounted node a, and of the primary on another machine.
var memberIdentities = sync.OnceValue(func() map[cluster.NodeName]*certs.Identity {
	all := map[cluster.NodeName]*certs.Identity{}
	for _, name := range []cluster.NodeName{"a", "far"} {
		id, err := certs.Key{Clean: bytes.Repeat([]byte("secret"), 8)}.Member(name)
		if err != nil {
			panic(err)
		}
		all[name] = id
	}
	return all
})

// farNode is a primary on another machine. Its Postgres says by which way a client has come, and then echoes.
type farNode struct {
	*lab
	receiver *Receiver
	raftPort string
	socket   string
	port     int

	isOld, isDeposed, rulesChange atomic.Bool
	unlinked                      atomic.Value // the node that is no linked member with data
}

func newFarNode(t *testing.T, wait time.Duration) *farNode {
	f := &farNode{lab: newLab(t, wait)}
	f.unlinked.Store(cluster.NodeName(""))
	f.socket = filepath.Join(f.SocketDir, "far.sock")
	go greetAndEcho(f.listen("unix", f.socket), "socket:")
	f.chmodSocket(0o777)
	tcp := f.listen("tcp", "127.0.0.1:0")
	f.port = tcp.Addr().(*net.TCPAddr).Port
	go greetAndEcho(tcp, "loopback:")

	f.receiver = &Receiver{Self: "far", Members: f, Postgres: f, Serves: func(context.Context) bool { return !f.isDeposed.Load() }}
	raft := f.listen("tcp", "127.0.0.1:0")
	f.raftPort = raft.Addr().String()
	go f.serveRaftPort(raft)
	go NewForwarder(&Receiver{Self: "a", Members: f}).Serve(t.Context(), f.listen("unix", f.path("a", RelaySocket)))
	err := os.RemoveAll(f.path("b", ""))
	if err != nil {
		t.Fatal(err)
	}
	f.elect("far")
	return f
}

func greetAndEcho(ln net.Listener, greeting string) {
	for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
		go func() {
			defer c.Close()
			fmt.Fprint(c, greeting)
			io.Copy(c, c)
		}()
	}
}

func (f *farNode) chmodSocket(mode os.FileMode) {
	err := os.Chmod(f.socket, mode)
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *farNode) serveRaftPort(ln net.Listener) {
	for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
		conf := memberIdentities()["far"].ServerTLS()
		if !f.isOld.Load() {
			conf.NextProtos = []string{RelayProtocol}
		}
		go f.receiver.Serve(f.t.Context(), tls.Server(c, conf))
	}
}

func (f *farNode) IsLinkedDataNode(name cluster.NodeName) bool { return name != f.unlinked.Load() }

func (f *farNode) Dial(ctx context.Context, name cluster.NodeName) (*tls.Conn, error) {
	conf := memberIdentities()["a"].ClientTLS(name)
	conf.NextProtos = []string{RelayProtocol}
	c, err := (&tls.Dialer{Config: conf}).DialContext(ctx, "tcp", f.raftPort)
	if err != nil {
		return nil, err
	}
	return c.(*tls.Conn), nil
}

func (f *farNode) LocalAddress() (string, int, error) { return f.socket, f.port, nil }

func (f *farNode) UsesPeer(_ context.Context, login *clientauth.Login) (bool, func() bool, error) {
	return string(login.User) == "postgres", f.rulesChange.Load, nil
}

// exchange sends a text, closes that direction, and returns all that comes back.
func exchange(t *testing.T, c net.Conn, err error, text string) string {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	go func() {
		io.WriteString(c, text)
		c.(interface{ CloseWrite() error }).CloseWrite()
	}()
	answer, _ := io.ReadAll(c)
	return string(answer)
}

func TestRelayToAnotherMachine(t *testing.T) {
	f := newFarNode(t, time.Minute)
	port := f.listen("tcp", "127.0.0.1:0")
	go greet(f.TakeLoopback(t.Context(), port), "gateway")
	socket, dump := filepath.Join(f.SocketDir, f.serverSocket()), strings.Repeat("a row of a dump\n", 1<<19)

	c, err := net.Dial("unix", socket)
	if got := exchange(t, c, err, dump); got != "socket:"+dump {
		t.Errorf("the socket gives %d bytes for %d: %.40q", len(got), len(dump), got)
	}
	c, err = net.Dial("tcp", port.Addr().String())
	if got := exchange(t, c, err, "query"); got != "loopback:query" {
		t.Errorf("localhost gives %q", got)
	}

	f.isDeposed.Store(true)
	waiting := f.dial(nil, "unix", socket)
	f.elect("a")
	waiting("socket of a")
}

func TestRelayRefusals(t *testing.T) {
	for want, fault := range map[string]func(*farNode){
		"it does not serve at the moment": func(f *farNode) { f.isDeposed.Store(true) },
		"it has no link to a data node a": func(f *farNode) { f.unlinked.Store(cluster.NodeName("a")) },
		"a has no link to it":             func(f *farNode) { f.unlinked.Store(cluster.NodeName("far")) },
		"the node a does not run":         func(f *farNode) { os.Remove(f.path("a", RelaySocket)); os.Remove(f.path("a", CommandSocket)) },
		"this gateway's version":          func(f *farNode) { os.Remove(f.path("a", RelaySocket)) },
	} {
		f := newFarNode(t, time.Millisecond)
		fault(f)
		f.expectRefusal(want)
	}
	f := newFarNode(t, time.Hour)
	f.isOld.Store(true)
	f.expectRefusal("update far") // without a wait
	f.isOld.Store(false)
	_, err := f.dialRelay(t.Context(), relayRequest{Primary: "far", Loopback: netip.MustParseAddr("127.0.0.2")})
	if !strings.Contains(fmt.Sprint(err), "no loopback address") {
		t.Errorf("another address: %v", err)
	}
}

func (f *farNode) expectRefusal(want string) {
	f.t.Helper()
	_, err := pgconn.Connect(f.t.Context(), "user=shop port=5432 host="+f.SocketDir)
	refusal, isRefusal := errors.AsType[*pgconn.PgError](err)
	if !isRefusal || refusal.Code != "57P03" || !strings.Contains(refusal.Message, want) {
		f.t.Errorf("got %v; want %q", err, want)
	}
}

func TestRelayIsBounded(t *testing.T) {
	f := newFarNode(t, time.Hour)
	request := relayRequest{Primary: "far", OwnUser: true}
	var last net.Conn
	for range maxRelayed {
		c, err := f.dialRelay(t.Context(), request)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		last = c
	}
	f.expectRefusal("a already relays 256 sessions")
	direct, err := f.Dial(t.Context(), "far")
	if err == nil {
		err = requestRelay(direct, request)
	}
	if !strings.Contains(fmt.Sprint(err), "far already relays 256 sessions") {
		t.Errorf("a session past the forwarder: %v", err)
	}

	last.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var refusal error
	err = poll.Until(ctx, retryDelay, func() (bool, error) {
		last, refusal = f.dialRelay(ctx, request)
		return refusal == nil, nil
	})
	if err != nil {
		t.Fatalf("an ended session still counts: %v", refusal)
	}
	last.Close()
}

// TestRelayOfOtherUsers: a client that cannot act as the node's user gains nothing by the relay (PROTOCOL 16.42).
func TestRelayOfOtherUsers(t *testing.T) {
	encode := func(m pgproto3.FrontendMessage) string {
		packet, err := m.Encode(nil)
		if err != nil {
			t.Fatal(err)
		}
		return string(packet)
	}
	login := func(user string) string {
		return encode(&pgproto3.StartupMessage{ProtocolVersion: 3 << 16, Parameters: map[string]string{"user": user}})
	}
	ssl, cancel := encode(&pgproto3.SSLRequest{}), encode(&pgproto3.CancelRequest{ProcessID: 7, SecretKey: []byte("1234")})
	const twoUsers = "\x00\x00\x00\x21\x00\x03\x00\x00user\x00shop\x00user\x00postgres\x00\x00"
	f := newFarNode(t, time.Minute)
	for _, c := range []struct {
		name, sent, want string
		mode             os.FileMode
		rulesChange      bool
	}{
		{name: "trust or a password", sent: login("shop") + "query", mode: 0o777, want: "socket:" + login("shop") + "query"},
		{name: "a request for TLS", sent: ssl + login("shop"), mode: 0o777, want: "Nsocket:" + login("shop")},
		{name: "a cancel request", sent: cancel, mode: 0o777, want: "socket:" + cancel},
		{name: "peer", sent: login("postgres"), mode: 0o777, want: "peer authentication failed"},
		{name: "peer after a request for TLS", sent: ssl + login("postgres"), mode: 0o777, want: "peer authentication failed"},
		{name: "two users", sent: twoUsers, mode: 0o777, want: "two values for user"},
		{name: "an edit", sent: login("shop"), mode: 0o777, rulesChange: true, want: "pg_hba.conf has changed"},
		{name: "a socket for a group", sent: login("shop"), mode: 0o770, want: "unix_socket_permissions"},
	} {
		f.chmodSocket(c.mode)
		f.rulesChange.Store(c.rulesChange)
		client, err := f.dialRelay(t.Context(), relayRequest{Primary: "far"})
		got := exchange(t, client, err, c.sent)
		reachedPostgres, mayReachIt := strings.Contains(got, "socket:"), strings.Contains(c.want, "socket:")
		if !strings.Contains(got, c.want) || reachedPostgres != mayReachIt {
			t.Errorf("%s: got %q", c.name, got)
		}
	}
}

// TestSilentClientDelaysNoStop: a stopping node waits for its Receiver.
func TestSilentClientDelaysNoStop(t *testing.T) {
	f := newFarNode(t, time.Minute)
	ours, theirs := net.Pipe()
	defer ours.Close()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	served := make(chan struct{})
	go func() {
		f.receiver.Serve(ctx, tls.Server(theirs, memberIdentities()["far"].ServerTLS()))
		close(served)
	}()
	err := requestRelay(tls.Client(ours, memberIdentities()["a"].ClientTLS("far")), relayRequest{Primary: "far"})
	if err != nil {
		t.Fatal(err)
	}
	stop()
	select {
	case <-served:
	case <-time.After(loginTimeout / 2):
		t.Error("the node still waits for the client's first packet")
	}
}

func TestRelayEndsWithoutLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isLinked atomic.Bool
		ctx, cancel := whileLinked(t.Context(), receiverPatience, isLinked.Load)
		defer cancel()
		time.Sleep(receiverPatience - 2*linkInterval)
		isLinked.Store(true)
		time.Sleep(time.Hour)
		if ctx.Err() != nil {
			t.Fatal("a short interruption has ended the session")
		}
		isLinked.Store(false)
		lost := time.Now()
		client, _ := net.Pipe()
		server, _ := net.Pipe()
		relay(ctx, client, halfCloser{server})
		if took := time.Since(lost); took < receiverPatience-linkInterval || took > receiverPatience {
			t.Errorf("the session has ended after %v", took)
		}
	})
}

type halfCloser struct{ net.Conn }

func (halfCloser) CloseWrite() error { return nil }

// TestDirectoryOfService: a node is found in a directory that has the name of its service.
func TestDirectoryOfService(t *testing.T) {
	l := newLab(t, time.Minute)
	err := os.WriteFile(l.path("a", NameFile), []byte("db2"), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	l.elect("db2")
	target, _ := os.Readlink(filepath.Join(l.SocketDir, l.serverSocket()))
	if target != filepath.Join(l.Dir, "a", l.serverSocket()) {
		t.Errorf("the socket leads to %s", target)
	}
}
