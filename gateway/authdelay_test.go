// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// newDelayLab has a primary with auth_delay, whose rules give every client this verdict.
func newDelayLab(t *testing.T, port PortKind, verdict clientauth.Verdict, delay clientauth.AuthDelay) *lab {
	l := newSessionLab(t, testTimeout, answerQueries, nil, func(l *lab, o *Options) {
		l.port, o.HBA = port, true
		l.a.server.Check = func(_ context.Context, r clientauth.Request) (clientauth.Verdict, error) {
			if r.Login == nil {
				return clientauth.NeedsLogin, nil
			}
			return verdict, nil
		}
		login := *l.a.login.Load()
		l.a.setLogin(func(ctx context.Context, user string) (LoginInfo, error) {
			info, err := login(ctx, user)
			info.AuthDelay = delay
			return info, err
		})
	})
	l.waitPrimary("a")
	return l
}

func (l *lab) guess(ctx context.Context) string {
	_, err := pgconn.Connect(ctx, "postgres://app:wrong@"+l.address+"/app?sslmode=require")
	return fmt.Sprint(err)
}

// TestAuthDelay: wherever the gateway checks a password, a wrong one costs the server's delay (PROTOCOL 16.10.a).
func TestAuthDelay(t *testing.T) {
	const delay = 300 * time.Millisecond
	for _, port := range []PortKind{ToPrimary, Passthrough} {
		for _, verdict := range []clientauth.Verdict{clientauth.Admitted, clientauth.NeedsPassword} {
			t.Run(fmt.Sprint(port, " ", verdict), func(t *testing.T) {
				l := newDelayLab(t, port, verdict, clientauth.AuthDelay{Wait: delay, Connections: 100})
				began := time.Now()
				answer := l.guess(t.Context())
				if took := time.Since(began); took < delay || !strings.Contains(answer, "28P01") {
					t.Errorf("after %s: %s", took, answer)
				}
			})
		}
	}
}

// TestAuthDelayOutlastsClient: a client that does not wait for its refusal gets no further guess by that.
func TestAuthDelayOutlastsClient(t *testing.T) {
	l := newDelayLab(t, ToPrimary, clientauth.Admitted, clientauth.AuthDelay{Wait: time.Hour, Connections: 1})
	if got := l.loginError("app", "require"); got != "<nil>" {
		t.Fatalf("with the right password: %s", got)
	}
	impatient, hangUp := context.WithTimeout(t.Context(), testTimeout)
	defer hangUp()
	answer := make(chan string)
	go func() { answer <- l.guess(impatient) }()
	err := poll.Until(impatient, time.Millisecond, func() (bool, error) {
		l.g.authDelay.mu.Lock()
		defer l.g.authDelay.mu.Unlock()
		return l.g.authDelay.waiting == 1, nil
	})
	hangUp()
	if first := <-answer; err != nil {
		t.Fatalf("no refusal waits: %s", first)
	}
	if got := l.guess(t.Context()); !strings.Contains(got, codeTooManyConnections) {
		t.Errorf("the next guess: %s", got)
	}
}
