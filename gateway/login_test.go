// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgformat/password"
)

// TestPreservationDisabled: if one node serves no login lookups, bytes are relayed as on the passthrough port.
func TestPreservationDisabled(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries, func(l *lab, _ *Options) { l.b.server.Login = nil })
	for end := time.Now().Add(testTimeout); !l.g.withTable(func(t *routingTable) bool {
		return t.nodes["a"] != nil && t.nodes["b"] != nil && t.nodes["b"].reported && !t.nodes["b"].servesLogins
	}); {
		if time.Now().After(end) {
			t.Fatal("the nodes are not linked")
		}
		time.Sleep(time.Millisecond)
	}
	c := l.login()
	query(c, "select 1")
	readUntilReady(t, c)
	if l.g.mu.Lock(); len(l.g.sessions) > 0 {
		t.Error("the session is kept")
	}
	l.g.mu.Unlock()
}

// TestNewUser: the login lookup goes to the primary, because a standby may not know a new role yet.
func TestNewUser(t *testing.T) {
	l := newSessionLab(t, testTimeout, nil, answerQueries)
	seen, _ := l.a.server.Login(t.Context(), "")
	seen.Verifier = ""
	l.a.setLogin(func(context.Context, string) (LoginInfo, error) { return seen, nil })
	l.a.publish(view.Service{Epoch: 2})
	l.b.publish(view.Service{Epoch: 2, Writes: true})
	c := l.login()
	query(c, "select 1")
	readUntilReady(t, c)
}

// TestExpiredPassword: a client whose password is right but has expired is rejected at once.
func TestExpiredPassword(t *testing.T) {
	l := newSessionLab(t, time.Hour, answerQueries, answerQueries) // retries would outlast the test
	seen, _ := l.a.server.Login(t.Context(), "")
	seen.Verifier = password.Verifier("secret", 1) // Postgres uses a mock verifier then
	l.a.setLogin(func(context.Context, string) (LoginInfo, error) { return seen, nil })
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	_, err := pgconn.Connect(ctx, "postgres://app:secret@"+l.address+"/app?sslmode=disable")
	if e, ok := errors.AsType[*pgconn.PgError](err); !ok || e.Code != "28P01" {
		t.Errorf("the client gets %v", err)
	}
}

// TestLongUserName: no user name can break the links to the nodes. Postgres truncates names anyway.
func TestLongUserName(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries)
	l.waitPrimary("a")
	link := func() uint64 {
		l.g.mu.Lock()
		defer l.g.mu.Unlock()
		return l.g.m.nodes["a"].link
	}
	before := link()
	name := strings.Repeat("<", 9000) // it fits into a startup packet, and JSON escapes each byte into six
	l.login("&user=" + name)
	if _, err := l.g.lookupLogin(t.Context(), name); err == nil { // the second line of defence, for a name that was not cut
		t.Error("a lookup is answered that is too long for the link")
	}
	l.login()
	if link() != before {
		t.Error("the link to the primary was cut")
	}
}

// TestSlowLoginLookup: a login waits for a node that answers late, if no other one is quicker.
func TestSlowLoginLookup(t *testing.T) {
	t.Parallel()
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries)
	seen, _ := l.a.server.Login(t.Context(), "")
	l.login() // the gateway is linked, and has the certificate
	l.a.setLogin(func(context.Context, string) (LoginInfo, error) {
		time.Sleep(lookupTimeout * 6 / 5) // the slowness itself
		return seen, nil
	})
	l.b.setLogin(func(context.Context, string) (LoginInfo, error) { return LoginInfo{}, errors.New("not running") })
	if got, err := l.g.lookupLogin(t.Context(), "app"); err != nil || got.Verifier != seen.Verifier {
		t.Errorf("%+v, %v", got, err)
	}
}

// TestUnneededLookups: logins that need no verifier, as by trust, cannot use up the lookups of a slow node.
func TestUnneededLookups(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries)
	seen, _ := l.a.server.Login(t.Context(), "")
	l.login() // the gateway is linked, and has the certificate
	hanging := make(chan struct{}, 2*maxLookups)
	l.a.setLogin(func(_ context.Context, user string) (LoginInfo, error) {
		if user == "trusted" {
			hanging <- struct{}{}
			<-t.Context().Done()
		}
		return seen, nil
	})
	l.b.setLogin(func(context.Context, string) (LoginInfo, error) { return LoginInfo{}, errors.New("not running") })
	for range 2 * maxLookups {
		l.g.lookupEarly(t.Context(), "trusted")
	}
	for range maxEarlyLookups - 1 { // the first login may not have left its place yet
		<-hanging
	}
	l.login()
	l.g.mu.Lock()
	defer l.g.mu.Unlock()
	if pending := len(l.g.pendingLookups); pending > 2*maxEarlyLookups {
		t.Errorf("%d lookups are under way", pending)
	}
}
