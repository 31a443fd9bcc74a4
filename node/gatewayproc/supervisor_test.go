// SPDX-License-Identifier: Apache-2.0

package gatewayproc

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/internal/proc"
)

const (
	roleVar     = "GATEWAYPROC_TEST_ROLE"
	testTimeout = 20 * time.Second // only a failing test waits this long
)

func TestMain(m *testing.M) {
	if os.Getenv(roleVar) == "" {
		os.Exit(m.Run())
	}
	if err := Serve(context.Background(), greet); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// greet sends each client the configured key, the kind of port and the PID, and then echoes its input.
func greet(_ context.Context, o ChildConfig, ports map[gateway.PortKind]net.Listener) error {
	ended := make(chan error)
	for d, ln := range ports {
		go func() {
			for {
				c, err := ln.Accept()
				if err != nil {
					ended <- err
					return
				}
				go func() {
					fmt.Fprintf(c, "%s %d %d\n", o.Key, d, os.Getpid())
					_, _ = io.Copy(c, c)
				}()
			}
		}()
	}
	return <-ended
}

type fixture struct {
	t          *testing.T
	supervisor *Supervisor
	addresses  []string
	end        func()
}

func start(t *testing.T) *fixture {
	t.Helper()
	children, err := proc.New(proc.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(children.Close)
	l := &fixture{t: t}
	var ports []net.Listener
	for range 3 {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		ports, l.addresses = append(ports, ln), append(l.addresses, ln.Addr().String())
	}
	l.supervisor, err = New(Options{
		Order: ChildConfig{Key: []byte("key")}, Children: children, Env: []string{roleVar + "=child"}, Log: slog.New(slog.DiscardHandler),
	}, ports)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := l.supervisor.Run(ctx); err != nil {
			t.Error(err)
		}
	}()
	l.end = func() { cancel(); <-done }
	t.Cleanup(l.end)
	return l
}

// client connects, and returns the pid that serves it.
func (l *fixture) client(d gateway.PortKind) (c net.Conn, pid int) {
	l.t.Helper()
	c, err := net.Dial("tcp", l.addresses[d])
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(testTimeout))
	line, err := bufio.NewReader(c).ReadString('\n')
	var portKind gateway.PortKind
	if _, scan := fmt.Sscanf(line, "key %d %d", &portKind, &pid); err != nil || scan != nil || portKind != d {
		l.t.Fatalf("a client of port %d reads %q (%v)", d, line, err)
	}
	return c, pid
}

// TestClientsWaitForRestart: a client that connects after the child was killed is served by the next child.
func TestClientsWaitForRestart(t *testing.T) {
	l := start(t)
	_, first := l.client(gateway.ToPrimary)
	if err := syscall.Kill(first, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	for _, d := range []gateway.PortKind{gateway.ToPrimary, gateway.ToStandby, gateway.Passthrough} {
		if _, next := l.client(d); next == first {
			t.Error("the killed process serves a client")
		}
	}
}

// TestInheritsNoLink: peers see the end of a link at once when PID 1 closes it, because no child has a copy
// (PROTOCOL 6.2.b).
func TestInheritsNoLink(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	link, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	peer, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer peer.Close()
	l := start(t)
	c, pid := l.client(gateway.ToPrimary)
	_ = link.Close()
	_ = peer.SetReadDeadline(time.Now().Add(testTimeout))
	if _, err := peer.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the peer of a closed link reads %v, want its end", err)
	}
	if _, err := c.Write([]byte("x")); err != nil || syscall.Kill(pid, 0) != nil {
		t.Errorf("the child has ended too (%v), so this shows nothing", err)
	}
}

// TestClose: new clients are refused, and existing ones continue until the node stops.
func TestClose(t *testing.T) {
	l := start(t)
	c, pid := l.client(gateway.ToPrimary)
	if score, err := os.ReadFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid)); err != nil || strings.TrimSpace(string(score)) != "900" {
		t.Errorf("oom score %q (%v), want 900", score, err)
	}
	l.supervisor.Close()
	for deadline := time.Now().Add(testTimeout); ; time.Sleep(time.Millisecond) {
		late, err := net.Dial("tcp", l.addresses[gateway.ToPrimary])
		if errors.Is(err, syscall.ECONNREFUSED) {
			break
		}
		if err == nil {
			_ = late.Close()
		}
		if time.Now().After(deadline) {
			t.Fatalf("a new client is not refused: %v", err)
		}
	}
	if _, err := c.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
		t.Errorf("a session has ended: %v", err)
	}
	l.end()
	if _, err := c.Read(make([]byte, 1)); err == nil {
		t.Error("the session continues without the node")
	}
}
