// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestPathCheck: the gateway reports what a new client would be told, and spares the server while clients prove the path.
func TestPathCheck(t *testing.T) {
	l, opt := labNodes(t, testTimeout)
	var refuses atomic.Bool
	var probes atomic.Int64
	answerLogin := func(c net.Conn) {
		backend := pgproto3.NewBackend(c, c)
		if _, err := backend.ReceiveStartupMessage(); err != nil {
			return
		}
		probes.Add(1)
		if refuses.Load() {
			backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "53300", Message: "too many clients"})
		} else {
			backend.Send(&pgproto3.AuthenticationSASL{AuthMechanisms: []string{"SCRAM-SHA-256"}})
		}
		_ = backend.Flush()
	}
	postgres, next := listen(t), listen(t)
	go acceptEach(postgres, answerLogin)
	go acceptEach(next, answerLogin)
	l.a.port, l.b.port = portOf(postgres), portOf(next)
	l.run(opt)
	check := func(logins uint64, want string) view.GatewayPath {
		t.Helper()
		l.g.checkPath(t.Context(), logins)
		got := l.g.stats().Path
		if (got.Failure == "") != (want == "") || !strings.Contains(got.Failure, want) {
			t.Fatalf("the failure is %q, want %q", got.Failure, want)
		}
		return got
	}
	check(0, "no primary")

	l.b.publish(view.Service{Cluster: "c", Epoch: 2})
	l.a.publish(view.Service{Cluster: "c", Epoch: 2, Writes: true})
	l.waitPrimary("a")
	check(0, "")
	refuses.Store(true)
	if check(0, "FATAL:  too many clients").Unreachable != "" {
		t.Error("a server that answers counts as unreachable")
	}
	if got := l.g.PathFailure(); got != "" {
		t.Errorf("one failure counts against the primary: %s", got)
	}
	l.g.mu.Lock()
	l.g.path.failedAt = time.Now().Add(-time.Minute)
	l.g.mu.Unlock()
	_ = postgres.Close()
	if got := check(0, "unreachable"); got.FailingMS < time.Minute.Milliseconds() || got.Port == 0 || got.Unreachable != "a" {
		t.Errorf("a second failure gives %+v", got)
	}
	if got := l.g.PathFailure(); !strings.Contains(got, "unreachable") {
		t.Errorf("after two failures the gateway says %q", got)
	}
	l.b.publish(view.Service{Cluster: "c", Epoch: 3, Writes: true})
	l.waitPrimary("b")
	if got := l.g.PathFailure(); got != "" {
		t.Errorf("the next primary inherits %q", got)
	}
	if check(1, ""); probes.Load() != 2 { // a count that differs stands for a client's login
		t.Errorf("%d probes", probes.Load())
	}

	refuses.Store(false)
	l.g.logins.awaitCluster(&clientSession{port: ToPrimary}, time.Now().Add(-time.Minute))
	if got := check(0, "the server completes none"); got.FailingMS < time.Minute.Milliseconds() || got.Unreachable != "" {
		t.Errorf("a login that has hung for a minute gives %+v", got)
	}
	l.g.logins.complete(ToPrimary)
	check(0, "")
}
