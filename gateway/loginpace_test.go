// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// silentServer makes a the primary, with a Postgres that accepts connections and leaves the rest to the test.
func (l *lab) silentServer() <-chan net.Conn {
	postgres, conns := listen(l.t), make(chan net.Conn, 4*maxConnecting)
	l.a.port = postgres.Addr().(*net.TCPAddr).Port
	go acceptEach(postgres, func(c net.Conn) {
		_ = c.SetDeadline(time.Now().Add(testTimeout))
		conns <- c
		<-l.t.Context().Done()
	})
	l.a.publish(view.Service{Epoch: 2, Writes: true})
	l.waitUntil("the gateway knows the server", func(m *Machine) bool { to, ok := m.primary(); return ok && to.epoch == 2 })
	return conns
}

func (l *lab) waitUntil(what string, holds func(*Machine) bool) {
	l.t.Helper()
	for end := time.Now().Add(testTimeout); !l.g.withTable(func(*routingTable) bool { return holds(l.g.m) }); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			l.t.Fatalf("timed out until %s", what)
		}
	}
}

func startupMessage(t *testing.T) string {
	t.Helper()
	b, err := (&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": "app"}}).Encode(nil)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// TestStarvedServer: a server gets no more logins while it has not responded to those that it has (PROTOCOL 16.3).
func TestStarvedServer(t *testing.T) {
	t.Parallel()
	for name, l := range map[string]*lab{"relayed": newLab(t, testTimeout), "kept": newSessionLab(t, testTimeout, nil, nil)} {
		conns := l.silentServer()
		for range 2 * maxConnecting {
			l.send(l.client(), startupMessage(t))
		}
		l.waitUntil("all clients have arrived", func(m *Machine) bool { return len(m.clients) == 2*maxConnecting })
		time.Sleep(5 * loginSlotTimeout) // this is how slow the server is
		if n := len(conns); n > maxConnecting {
			t.Errorf("%s: the server got %d logins at once", name, n)
		}
		_, _ = (<-conns).Write([]byte{'R', 0, 0, 0, 8, 0, 0, 0, 3})
		l.waitUntil("the server counts as starved", func(m *Machine) bool { return m.connectingLimit(ToPrimary) == maxConnectingInBacklog })
	}
}

// TestStarvedLimit: few clients log in at once until the server responds quickly again.
func TestStarvedLimit(t *testing.T) {
	m := newMachine()
	for id := range ClientID(maxConnectingInBacklog) {
		expectActions(t, m, "a client", []Event{ClientArrived{Client: id + 1}}, fmt.Sprintf("dial %d a", id+1))
	}
	expectActions(t, m, "a slow response", []Event{ServerResponded{Client: 1, Starved: true}, ClientArrived{Client: 20}})
	expectActions(t, m, "a quick one", []Event{ServerResponded{Client: 2}}, "dial 20 a")
}

func TestJudgeFirstResponse(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		took, roundTrip, rest time.Duration
		starved               bool
	}{
		{2 * ms, 0, loginSlotTimeout, false},
		{152 * ms, 150 * ms, loginSlotTimeout, false},
		{200 * ms, 0, 1600 * ms, true},
		{time.Minute, 0, maxLoginSlotTimeout, true},
	} {
		if starved, rest := judgeFirstResponse(c.took, c.roundTrip); starved != c.starved || rest != c.rest {
			t.Errorf("%+v: starved %t, rest %s", c, starved, rest)
		}
	}
}

// TestQueuedClientLeaves: a client that leaves the queue does not count against the client limit until its turn.
func TestQueuedClientLeaves(t *testing.T) {
	t.Parallel()
	l := newLab(t, time.Hour)
	l.a.publish(view.Service{Epoch: 1})
	c := l.client()
	l.send(c, firstPacket)
	l.waitUntil("it waits", func(m *Machine) bool { return len(m.clients) == 1 })
	_ = c.Close()
	l.waitUntil("it is dropped", func(m *Machine) bool { return len(m.clients) == 0 })
}

// TestClientLeavesDuringLogin: the gateway does not go on with a login for a client that has left.
func TestClientLeavesDuringLogin(t *testing.T) {
	l := newSessionLab(t, testTimeout, nil, nil)
	conns := l.silentServer()
	c, hello := l.client(), startupMessage(t)
	l.send(c, hello)
	server := <-conns
	l.expect(server, hello)
	_ = c.(*net.TCPConn).CloseWrite()
	l.send(server, "R\x00\x00\x00\x08\x00\x00\x00\x00") // AuthenticationOk: the costly part of a login follows
	if rest, err := io.ReadAll(server); err != nil || len(rest) > 0 {
		t.Errorf("the server reads %q (%v), want the end of the connection", rest, err)
	}
}

// TestLoginRetriesBackOff: a server that drops every login is not dialled every 20 ms for the whole wait.
func TestLoginRetriesBackOff(t *testing.T) {
	t.Parallel()
	l := newSessionLab(t, 2*time.Second, nil, nil)
	conns := l.silentServer()
	c, refused := l.client(), make(chan struct{})
	l.send(c, startupMessage(t))
	go func() {
		_, _ = io.ReadAll(c)
		close(refused)
	}()
	for logins := 0; ; logins++ {
		select {
		case server := <-conns:
			_ = server.Close()
		case <-refused:
			if logins < 2 || logins > quickRetries+10 {
				t.Errorf("%d logins in 2 s", logins)
			}
			return
		}
	}
}
