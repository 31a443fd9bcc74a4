// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// lab is a gateway's container with the nodes a and b, whose servers only say who they are.
type lab struct {
	Clients
	t       *testing.T
	primary atomic.Value
	events  chan struct{}
}

func newLab(t *testing.T, wait time.Duration) *lab {
	dir, err := os.MkdirTemp("", "s")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	l := &lab{t: t, events: make(chan struct{})}
	nodes := Nodes{Dir: filepath.Join(dir, "nodes"), Primary: func() cluster.NodeName { return l.primary.Load().(cluster.NodeName) }}
	l.Clients = Clients{Nodes: nodes, SocketDir: dir, Port: 5432, Wait: func() time.Duration { return wait }, Log: slog.New(slog.DiscardHandler)}
	for _, node := range []cluster.NodeName{"a", "b"} {
		os.MkdirAll(l.path(node, ""), 0o700)
		tcp := l.listen("tcp", "127.0.0.1:0")
		go greet(tcp, "loopback of "+string(node))
		go greet(l.listen("unix", l.path(node, l.serverSocket())), "socket of "+string(node))
		go ServeLoopback(t.Context(), l.listen("unix", l.path(node, LoopbackSocket)), func() int { return tcp.Addr().(*net.TCPAddr).Port })
		go http.Serve(l.listen("unix", l.path(node, CommandSocket)), echo(string(node)))
	}
	if err := l.Start(t.Context(), l.events); err != nil {
		t.Fatal(err)
	}
	l.elect("")
	return l
}

func (l *lab) listen(network, address string) net.Listener {
	ln, err := net.Listen(network, address)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { ln.Close() })
	return ln
}

func (l *lab) elect(node cluster.NodeName) {
	l.primary.Store(node)
	l.events <- struct{}{}
	l.events <- struct{}{} // taken once the first has had its effect
}

// dial connects now, and returns the check of who answers.
func (l *lab) dial(from net.Addr, network, address string) (expect func(string)) {
	c, err := (&net.Dialer{LocalAddr: from}).Dial(network, address)
	if err != nil {
		l.t.Fatal(err)
	}
	return func(want string) {
		l.t.Helper()
		defer c.Close()
		if got, err := io.ReadAll(c); string(got) != want {
			l.t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}

func greet(ln net.Listener, text string) {
	for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
		fmt.Fprint(c, text)
		c.Close()
	}
}

func echo(name string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s: %s%s", name, r.URL.RawQuery, body)
	}
}

func TestClientsFollowThePrimary(t *testing.T) {
	l := newLab(t, time.Minute)
	port := l.listen("tcp", "127.0.0.1:0")
	go greet(l.TakeLoopback(t.Context(), port), "gateway")
	socket, localhost := filepath.Join(l.SocketDir, l.serverSocket()), port.Addr().String()
	bySocket, byPort := l.dial(nil, "unix", socket), l.dial(nil, "tcp", localhost)
	l.elect("a")
	bySocket("socket of a")
	byPort("loopback of a")
	l.elect("b")
	if target, _ := os.Readlink(socket); target != l.path("b", l.serverSocket()) {
		t.Errorf("the socket leads to %s", target)
	}
	l.dial(nil, "tcp", localhost)("loopback of b")
	l.dial(&net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}, "tcp", localhost)("gateway")
}

func TestRefusalNamesTheCause(t *testing.T) {
	l := newLab(t, time.Millisecond)
	for primary, want := range map[cluster.NodeName]string{"": errNoPrimary.Error(), "unmounted": sharingAdvice} {
		l.elect(primary)
		if _, err := pgconn.Connect(t.Context(), "user=shop port=5432 host="+l.SocketDir); !strings.Contains(fmt.Sprint(err), want+" (SQLSTATE 57P03)") {
			t.Errorf("primary %q: %v", primary, err)
		}
	}
}

func TestCommands(t *testing.T) {
	l := newLab(t, time.Minute)
	for _, c := range []struct {
		primary, stopped cluster.NodeName
		uri, body, want  string
	}{
		{primary: "b", uri: status.PathFacts + "?node=a", want: "b: node=a"},
		{primary: "b", uri: status.PathRequest, body: `{"op":"pause"}`, want: `b: {"op":"pause"}`},
		{primary: "b", uri: status.PathRequest, body: `{"op":"log-level"}`, want: `own: {"op"`},
		{primary: "b", uri: status.PathRequest, body: `{"op":"recover"}`, want: "on the node whose data"},
		{primary: "b", uri: status.PathHealth, want: "own: "},
		{uri: status.PathStatus, want: "a: "},
		{primary: "a", stopped: "a", uri: status.PathStatus, want: "b: "},
		{stopped: "b", uri: status.PathStatus, want: "no node answers"},
	} {
		l.elect(c.primary)
		os.Remove(l.path(c.stopped, CommandSocket))
		w := httptest.NewRecorder()
		l.Commands(echo("own")).ServeHTTP(w, httptest.NewRequest(http.MethodPost, c.uri, strings.NewReader(c.body)))
		if !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%+v: %s", c, w.Body)
		}
	}
}
