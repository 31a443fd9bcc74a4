// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"maps"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestNoResumeAfterLoss: a session is not resumed if the next primary may lack acknowledged commits.
func TestNoResumeAfterLoss(t *testing.T) {
	for _, c := range []struct {
		name, options string
		from          cluster.Epoch // no acknowledged commit was lost since this epoch
		want          string
	}{
		{"nothing was lost", "", 0, ""},
		{"commits were lost before it began", "", 2, ""},
		{"commits may be lost by this change", "", 3, "57P01"},
		{"a session that does not wait for standbys", "&synchronous_commit=local", 0, "57P01"},
		{"the same, in another syntax", "&options=-c%20synchronous_commit%3Doff", 0, "57P01"},
		{"and in a third one", "&options=-c%20synchronous-commit%3Doff", 0, "57P01"},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newSessionLab(t, testTimeout, answerQueries, answerQueries)
			l.b.publish(view.Service{Epoch: 2, Writes: true, KeptFrom: min(c.from, 2)})
			l.waitPrimary("b")
			conn := l.login(c.options)
			l.a.publish(view.Service{Epoch: 3, Writes: true, KeptFrom: c.from})
			l.waitPrimary("a")
			query(conn, "select 1")
			if got := firstErrorCode(t, conn); got != c.want {
				t.Errorf("the client receives %q, want %q", got, c.want)
			}
		})
	}
}

// TestIdleClients: an idle client is still counted after a failover.
func TestIdleClients(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries)
	l.waitPrimary("a")
	l.login()
	l.waitSession(func(cs *clientSession) bool { return cs.server != nil })
	l.b.publish(view.Service{Epoch: 2, Writes: true})
	l.waitPrimary("b")
	l.waitSession(func(k *clientSession) bool { return k.server == nil })
	if n := l.g.stats().Ports[ToPrimary].Clients; n != 1 {
		t.Errorf("%d clients are counted", n)
	}
}

// TestSilentServer: a new primary that accepts and then hangs blocks neither the client nor the gateway.
func TestSilentServer(t *testing.T) {
	l := newSessionLab(t, 300*time.Millisecond, answerQueries, nil)
	silent := listen(t)
	l.b.port = silent.Addr().(*net.TCPAddr).Port
	c := l.login()
	l.b.publish(view.Service{Epoch: 2, Writes: true})
	l.waitPrimary("b")
	query(c, "select 1")
	if m, err := c.Frontend.Receive(); err != nil {
		t.Fatal(err)
	} else if e, ok := m.(*pgproto3.ErrorResponse); !ok || e.Severity != "FATAL" {
		t.Errorf("the client gets %v", m)
	}
	for end := time.Now().Add(testTimeout / 5); ; time.Sleep(time.Millisecond) {
		l.g.mu.Lock()
		n := len(l.g.conns)
		l.g.mu.Unlock()
		if n == 0 {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%d sessions are left", n)
		}
	}
}

// TestOneFatal: a statement that finds no primary gets one error, and then the connection ends.
func TestOneFatal(t *testing.T) {
	t.Parallel()
	l := newSessionLab(t, time.Second, answerQueries, answerQueries)
	l.waitPrimary("a")
	c := l.login()
	l.waitSession(func(cs *clientSession) bool { return cs.server != nil })
	l.b.publish(view.Service{Epoch: 2})
	l.waitSession(func(cs *clientSession) bool { return cs.server == nil && !cs.busy })
	query(c, "insert")
	if code := firstErrorCode(t, c); code != codeCannotConnectNow {
		t.Errorf("the client gets %q", code)
	}
	if m, err := c.Frontend.Receive(); err == nil {
		t.Errorf("and then %+v", m)
	}
}

// TestPinnedAreCounted: the statistics tell which sessions a failover would end, for as long as it would.
func TestPinnedAreCounted(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries)
	l.g.inspectionDelay.Store(int64(time.Hour))
	c := l.login("&replication=false")
	for _, step := range []struct {
		sql  string
		want map[string]int
	}{{"select 1", nil}, {"listen a", map[string]int{"listen": 1}}, {"unlisten a", nil}, {"load 'a'", map[string]int{"other": 1}}} {
		query(c, step.sql)
		if readUntilReady(t, c); !maps.Equal(l.g.stats().Pinned, step.want) {
			t.Errorf("after %s: %v", step.sql, l.g.stats().Pinned)
		}
	}
	l.b.publish(view.Service{Epoch: 2, Writes: true})
	if code := firstErrorCode(t, c); code != "57P01" || !l.g.withTable(func(*routingTable) bool { return l.g.losses == sessionLosses{all: 1, ended: 1} }) {
		t.Errorf("the client gets %q, and the gateway counts %+v", code, l.g.losses)
	}
}

// TestDrainIsNoOutage: new clients and held statements outlast their limit while a switchover waits for transactions.
func TestDrainIsNoOutage(t *testing.T) {
	t.Parallel()
	const wait = 2 * time.Second
	l := newSessionLab(t, wait, answerQueries, answerQueries)
	c := l.login()
	l.a.publish(view.Service{Epoch: 1, Holds: true, DrainMS: time.Minute.Milliseconds()})
	l.waitPrimary("")
	query(c, "select 1")
	time.AfterFunc(wait*3/2, func() { l.b.publish(view.Service{Epoch: 2, Writes: true}) })
	l.login()
	if code := firstErrorCode(t, c); code != "" {
		t.Errorf("the client gets %s", code)
	}
}
