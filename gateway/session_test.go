// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// TestPanicEndsOneSession: a panic in session tracking ends that session and no other.
func TestPanicEndsOneSession(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, nil)
	victim := l.login()
	l.waitSession(func(k *clientSession) bool { k.state = new(pgsession.Session); return true }) // it has no maps, and cannot remember a portal
	other := l.login()
	victim.Frontend.Send(&pgproto3.Parse{Query: "begin"})
	victim.Frontend.Send(&pgproto3.Bind{})
	_ = victim.Frontend.Flush()
	if m, err := victim.Frontend.Receive(); err == nil {
		t.Errorf("the session that cannot be tracked continues: %T", m)
	}
	if query(other, "select 1"); readUntilReady(t, other) != "" {
		t.Error("another session is affected")
	}
}

// TestNoGoroutineLeak: no goroutine leaks, whenever clients leave and primaries change.
func TestNoGoroutineLeak(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries)
	l.login()
	before := runtime.NumGoroutine()
	var clients sync.WaitGroup
	for seed := range uint64(40) {
		clients.Go(func() {
			rng := rand.New(rand.NewPCG(seed, 0))
			for range 5 {
				h, err := hijack(t.Context(), "postgres://app:secret@"+l.address+"/app?sslmode="+[]string{"disable", "prefer"}[seed%2])
				if err != nil {
					t.Error(err)
					return
				}
				for range rng.IntN(20) {
					query(h, "select 1")
					if rng.IntN(5) > 0 {
						_, _ = h.Frontend.Receive()
					}
				}
				_ = h.Conn.Close()
			}
		})
	}
	done := make(chan struct{})
	go func() { clients.Wait(); close(done) }()
	for epoch := cluster.Epoch(2); ; epoch++ {
		select {
		case <-done:
			l.waitSession(func(*clientSession) bool { return true }) // the first client
			for end := time.Now().Add(testTimeout); runtime.NumGoroutine() > before+5; time.Sleep(time.Millisecond) {
				if time.Now().After(end) {
					b := make([]byte, 1<<20)
					t.Fatalf("%d goroutines were there, and now\n%s", before, b[:runtime.Stack(b, true)])
				}
			}
			return
		case <-time.After(200 * time.Millisecond):
			n := []*fakeNode{l.a, l.b}[epoch%2]
			n.publish(view.Service{Epoch: epoch, Writes: true})
		}
	}
}
