// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestSilentClient: a client that connects and sends nothing costs the server no connection.
func TestSilentClient(t *testing.T) {
	l := newLab(t, testTimeout)
	l.a.publish(view.Service{Epoch: 1, Writes: true})
	silent, c := l.client(), l.client()
	l.send(c, firstPacket)
	l.expect(c, "a"+firstPacket)
	_ = silent.Close()
	if n := l.a.conns.Load(); n != 1 {
		t.Errorf("the server has had %d connections, want 1", n)
	}
}

// TestClientThatGaveUp: a client that left while there was no primary costs the new one no connection.
func TestClientThatGaveUp(t *testing.T) {
	l := newLab(t, testTimeout)
	for _, goodbye := range []string{"", "as a client with TLS says it"} {
		left := l.client()
		l.send(left, firstPacket+goodbye)
		_ = left.Close()
	}
	c := l.client()
	l.send(c, firstPacket)
	l.a.publish(view.Service{Epoch: 1, Writes: true})
	l.expect(c, "a"+firstPacket)
	if n := l.a.conns.Load(); n != 1 {
		t.Errorf("the server has had %d connections, want 1", n)
	}
}

// TestPreStartupMemory: clients that send half a startup packet cannot exhaust memory.
func TestPreStartupMemory(t *testing.T) {
	if silent, _ := connectionLimits(1 << 20); silent*maxStartupPacket > 64<<20 {
		t.Errorf("%d of them may hold %d MB", silent, silent*maxStartupPacket>>20)
	}
}

// TestDeadPeers: TCP keepalive detects a vanished client or server, so that it holds no lock and no slot.
func TestDeadPeers(t *testing.T) {
	l := newLab(t, testTimeout)
	l.a.publish(view.Service{Epoch: 1, Writes: true})
	c := l.client()
	l.send(c, firstPacket)
	l.expect(c, "a"+firstPacket)
	l.g.mu.Lock()
	defer l.g.mu.Unlock()
	if len(l.g.conns) != 1 {
		t.Fatalf("%d sessions", len(l.g.conns))
	}
	for _, s := range l.g.conns {
		for who, end := range map[string]*net.TCPConn{"client": s.client, "server": s.server.(*net.TCPConn)} {
			raw, err := end.SyscallConn()
			if err != nil {
				t.Fatal(err)
			}
			idle := 0
			if err := raw.Control(func(fd uintptr) { idle, _ = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_KEEPIDLE) }); err != nil || idle != 30 {
				t.Errorf("the %s is probed after being idle for %d s (%v)", who, idle, err)
			}
		}
	}
}

// TestAdviceWithoutPrimary: a client learns what to do, whether or not a node is linked.
func TestAdviceWithoutPrimary(t *testing.T) {
	for _, nodes := range []int{0, 2} {
		l := newSessionLab(t, 100*time.Millisecond, nil, nil, func(l *lab, o *Options) {
			o.Nodes, o.Advice = o.Nodes[:nodes], func(context.Context) string { return "start the rest" }
			l.a.setService(view.Service{})
		})
		if got := l.loginError("app", "disable"); !strings.Contains(got, ": start the rest (SQLSTATE 57P03)") {
			t.Errorf("with %d nodes: %s", nodes, got)
		}
	}
}

// TestWaitOutlastsDegrade: new clients and kept sessions wait for the time that a node reports, and then for their own
// (PROTOCOL 16.3).
func TestWaitOutlastsDegrade(t *testing.T) {
	t.Parallel()
	const own, degrade = 300 * time.Millisecond, 700 * time.Millisecond
	l := newSessionLab(t, own, answerQueries, answerQueries)
	conn := l.login()
	l.a.publish(view.Service{Epoch: 1, DegradeMS: degrade.Milliseconds()})
	l.waitPrimary("")

	began := time.Now()
	if got := l.loginError("app", "disable"); !strings.Contains(got, "no server within 1s") || time.Since(began) < own+degrade {
		t.Errorf("after %s, a new client gets: %s", time.Since(began), got)
	}
	began = time.Now()
	query(conn, "insert a")
	if got := firstErrorCode(t, conn); got != codeCannotConnectNow || time.Since(began) < own+degrade {
		t.Errorf("after %s, a session gets %s", time.Since(began), got)
	}

	l.a.publish(view.Service{Epoch: 1, Writes: true})
	l.waitPrimary("a")
	if got := l.g.Wait(); got != own {
		t.Errorf("with one node left, clients wait for %s", got)
	}
}
