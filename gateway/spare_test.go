// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

func rankedStandby(e cluster.Epoch, rank int) NodeUpdate {
	return openStandby(e, func(s *view.Service) { s.Standby.Rank = rank })
}

// TestSpareServers: which standbys get standing spares, and whether those on c stay (PROTOCOL 16.33).
func TestSpareServers(t *testing.T) {
	type news = map[cluster.NodeName]NodeUpdate
	for _, c := range []struct {
		name  string
		news  news
		want  cluster.NodeName
		keeps bool
	}{
		{"the two best", nil, "dc", true},
		{"one that may not win, or is too old to say", news{"c": rankedStandby(4, 0)}, "db", false},
		{"a switchover to the third", news{"a": switchingTo("b")}, "bd", false},
		{"an election", news{"b": rankedStandby(5, 3)}, "", true},
		{"that another has won", news{"d": primary(5), "c": rankedStandby(5, 2)}, "c", true},
		{"a restart", news{"c": openStandby(4, func(s *view.Service) { s.Standby.Rank, s.Standby.Run = 2, 2 })}, "dc", false},
		{"a stop", news{"c": openStandby(4, func(s *view.Service) { s.Standby.Rank, s.Standby.State = 2, view.StandbyLeaving })}, "db", false},
	} {
		tab := healthyTable()
		tab.addLink("d", 4, "d")
		tell := func(all news) {
			for node, u := range all {
				tab.applyUpdate(node, tab.nodes[node].link, u)
			}
		}
		if tell(news{"b": rankedStandby(4, 3), "c": rankedStandby(4, 2), "d": rankedStandby(4, 1)}); tab.SpareServers() != nil {
			t.Fatal("there are standing spares by default")
		}
		tab.SetStandingSpares(true)
		at := tab.target("c", true)
		tell(c.news)
		var got cluster.NodeName
		for _, to := range tab.SpareServers() {
			got += to.Node
		}
		if got != c.want || tab.KeepsSpares(at) != c.keeps {
			t.Errorf("%s: servers %q, keeps %v", c.name, got, tab.KeepsSpares(at))
		}
	}
}

func TestWhoDeservesASpare(t *testing.T) {
	deserves := defaultSpareTimes.deserveSpare
	if short, unused, busy := deserves(time.Second, 0), deserves(time.Hour, time.Hour), deserves(time.Hour, time.Second); short || unused || !busy {
		t.Errorf("short %v, unused %v, busy %v", short, unused, busy)
	}
}

// spareHost is the part of a lab's nodes in standing spares.
type spareHost struct {
	stamp func() string
}

func (h spareHost) LoginStamp(context.Context) (string, error)          { return h.stamp(), nil }
func (spareHost) Positions(context.Context) (_, _ cluster.LSN, _ error) { return 0, 0, nil }
func (spareHost) KeepsReaders() bool                                    { return false }
func (spareHost) Pending(int, int)                                      {}

func (h spareHost) install(l *lab, opt *Options) {
	opt.Spares, l.spareTimes = true, spareTimes{round: time.Second}
	for _, n := range []*fakeNode{l.a, l.b} {
		n.server.Moves, n.server.SpareRoom = h, func(context.Context) (int, error) { return 100, nil }
	}
}

// standBy makes a node a standby in a new run, and waits until each session that can have a spare there has one.
func (l *lab) standBy(n *fakeNode, e cluster.Epoch) {
	l.t.Helper()
	n.publish(view.Service{Epoch: e, Reads: true, Standby: view.Standby{State: view.StandbyOpen, Run: int64(e), Rank: 1}})
	lacks := func(cs *clientSession) bool {
		l.g.mu.Lock()
		defer l.g.mu.Unlock()
		return !slices.ContainsFunc(l.g.spares.serversOf(cs), func(at Target) bool { return at.run == int64(e) })
	}
	for end := time.Now().Add(3 * testTimeout); slices.ContainsFunc(l.g.byLastUse((*clientSession).deservesSpare), lacks); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			l.t.Fatal("a session gets no spare")
		}
	}
}

// promote makes a node the primary, without a restart.
func (l *lab) promote(n *fakeNode, e cluster.Epoch) {
	l.t.Helper()
	n.publish(view.Service{Epoch: e, Writes: true, Standby: view.Standby{Run: n.now.Load().Standby.Run}})
	l.waitPrimary(cluster.NodeName(n.name))
}

// TestStampAfterAdmission: a change that shows only on the promoted server voids a spare, and its session logs in instead.
func TestStampAfterAdmission(t *testing.T) {
	for after, want := range map[string]int64{"before": 1, "changed": 2, "": 2} {
		var logins atomic.Int64
		standby := func(b *pgproto3.Backend, c net.Conn) {
			if logins.Add(1) == 1 {
				answerRehearsal(b)
			}
			answerQueries(b, c)
		}
		l := newSessionLab(t, testTimeout, answerQueries, standby, func(l *lab, opt *Options) {
			spareHost{func() string { return map[bool]string{false: "before", true: after}[l.b.now.Load().Writes] }}.install(l, opt)
			l.spareTimes.round = time.Hour // only the first round of upkeep runs
		})
		c := l.login()
		query(c, "select 1")
		readUntilReady(t, c)
		l.standBy(l.b, 1)
		l.promote(l.b, 2)
		query(c, "select 1")
		if code := readUntilReady(t, c); code != "" || logins.Load() != want {
			t.Errorf("stamp %q: error %q after %d logins, want %d", after, code, logins.Load(), want)
		}
	}
}

// TestSparesOfClosedPoolEndInTurn checks only the least time that they take, which no busy machine can shorten.
func TestSparesOfClosedPoolEndInTurn(t *testing.T) {
	const sessions = 8
	ended := make(chan struct{}, sessions)
	standby := func(b *pgproto3.Backend, c net.Conn) {
		answerRehearsal(b)
		answerQueries(b, c)
		ended <- struct{}{}
	}
	l := newSessionLab(t, testTimeout, answerQueries, standby, spareHost{func() string { return "same" }}.install)
	for range sessions {
		c := l.login()
		query(c, "select 1")
		readUntilReady(t, c)
	}
	l.standBy(l.b, 1)
	began := time.Now()
	for _, cs := range l.g.allSessions() {
		cs.stop()
	}
	for i := range sessions {
		select {
		case <-ended:
		case <-time.After(testTimeout):
			t.Fatalf("%d of %d spares were closed", i, sessions)
		}
	}
	if took, least := time.Since(began), (sessions-1)*sparePause; took < least {
		t.Errorf("all spares were closed within %s, want at least %s", took, least)
	}
}

func answerAsSpare(b *pgproto3.Backend, c net.Conn) {
	answerRehearsal(b)
	answerQueries(b, c)
}

// answerRehearsal gives each query of a spare's login a port and some room.
func answerRehearsal(b *pgproto3.Backend) {
	for last := false; !last; {
		m, _ := b.Receive()
		q, ok := m.(*pgproto3.Query)
		if !ok {
			return
		}
		if last = strings.Contains(q.String, "pgquorum_spare"); strings.Contains(q.String, "SELECT") {
			b.Send(&pgproto3.DataRow{Values: [][]byte{[]byte("1"), []byte("100")}})
		}
		b.Send(ready)
		_ = b.Flush()
	}
}

// TestWhySessionsLackSpares: the statistics count such sessions by the reason, and only while that lasts.
func TestWhySessionsLackSpares(t *testing.T) {
	t.Parallel()
	var room atomic.Int64
	var stampErr atomic.Pointer[error]
	l := newSessionLab(t, testTimeout, answerQueries, answerAsSpare, func(l *lab, opt *Options) {
		spareHost{func() string { return "same" }}.install(l, opt)
		l.spareTimes.round = 10 * time.Millisecond
		l.b.server.SpareRoom = func(context.Context) (int, error) { return int(room.Load()), *stampErr.Load() }
	})
	stampErr.Store(new(error))
	expect := func(want map[string]int) {
		t.Helper()
		l.waitUntil(fmt.Sprint("sessions lack spares as in ", want), func(*Machine) bool { return maps.Equal(l.g.spares.lacking(), want) })
	}
	l.tenants(2)
	expect(map[string]int{view.NoSparesStandby: 2})
	l.b.publish(view.Service{Epoch: 1, Reads: true, Standby: view.Standby{State: view.StandbyOpen, Run: 1, Rank: 1}})
	expect(map[string]int{view.NoSparesFull: 2})
	stampErr.Store(new(fmt.Errorf("%w: a trigger", clientauth.ErrCodeAtLogin)))
	expect(map[string]int{view.NoSparesCodeAtLogin: 2})
	stampErr.Store(new(errors.New("no answer")))
	expect(map[string]int{view.NoSparesCheck: 2})
	room.Store(100)
	stampErr.Store(new(error))
	l.standBy(l.b, 1)
	expect(nil)
	l.login("&options=-c%20session_preload_libraries%3Da")
	expect(map[string]int{view.NoSparesCodeAtLogin: 1})
}

// TestSwitchoverInspectsFewAtOnce: sessions with standing spares have no logins that would pace their inspections.
func TestSwitchoverInspectsFewAtOnce(t *testing.T) {
	t.Parallel()
	const sessions = 4 * concurrentPreparations
	var running, inspected atomic.Int64
	primary := answerInspections(func() {
		if n := running.Add(1); n > concurrentPreparations {
			t.Errorf("%d sessions are inspected at once", n)
		}
		time.Sleep(2 * idleWait) // this is how slow the server is
		running.Add(-1)
		inspected.Add(1)
	})
	l := newSessionLab(t, testTimeout, primary, answerAsSpare, spareHost{func() string { return "same" }}.install)
	l.tenants(sessions)
	l.standBy(l.b, 1)
	l.a.publish(view.Service{Epoch: 1, Writes: true, Next: "b"})
	l.waitUntil("the gateway is prepared", func(*Machine) bool { return l.g.spares.plan != nil && l.g.spares.plan.left == 0 })
	if n := inspected.Load(); n != sessions {
		t.Errorf("the primary may go on after %d of %d inspections", n, sessions)
	}
}

// TestSwitchoverAwaitsCatalogs: the primary serves on while databases wait for the check of their functions.
func TestSwitchoverAwaitsCatalogs(t *testing.T) {
	t.Parallel()
	const databases = 5
	stamps := make(chan string)
	l := newSessionLab(t, testTimeout, answerInspections(func() {}), answerAsSpare, spareHost{func() string { return "same" }}.install, func(l *lab, _ *Options) {
		l.a.server.Query = func(context.Context, string, string) (string, error) { return <-stamps, nil }
	})
	defer close(stamps)
	l.tenants(databases)
	l.standBy(l.b, 1)
	l.a.publish(view.Service{Epoch: 1, Writes: true, Next: "b"})
	for left := databases - 1; left >= 0; left-- {
		stamps <- "a stamp"
		l.waitUntil(fmt.Sprint(left, " sessions are left"), func(*Machine) bool { return l.g.spares.plan != nil && l.g.spares.plan.left == left })
	}
}

// answerInspections is a server that calls a function for each inspection, and gives no results.
func answerInspections(inspect func()) fakeBackend {
	return func(b *pgproto3.Backend, _ net.Conn) {
		for m, err := b.Receive(); err == nil; m, err = b.Receive() {
			switch m.(type) {
			case *pgproto3.Parse:
				inspect()
			case *pgproto3.Query, *pgproto3.Sync:
				b.Send(ready)
				_ = b.Flush()
			}
		}
	}
}
