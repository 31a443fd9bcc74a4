// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// labListener is a session that listens on the channel jobs.
type labListener struct {
	conn  *pgconn.PgConn
	heard map[string]int // by payload
}

func (l *handoverLab) listener(gateway int) *labListener {
	l.t.Helper()
	cfg, err := pgconn.ParseConfig("postgres://app:secret@" + l.gateways[gateway].address + "/postgres?sslmode=disable")
	if err != nil {
		l.t.Fatal(err)
	}
	h := &labListener{heard: map[string]int{}}
	cfg.OnNotification = func(_ *pgconn.PgConn, n *pgconn.Notification) { h.heard[n.Payload]++ }
	if h.conn, err = pgconn.ConnectConfig(l.t.Context(), cfg); err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = h.conn.Close(context.Background()) })
	l.gateways[gateway].execAll(h.conn, "listen jobs")
	return h
}

// await reads notifications up to one with this payload, and returns the SQLSTATE of an error.
func (h *labListener) await(ctx context.Context, payload string) string {
	ctx, cancel := context.WithTimeout(ctx, 3*testTimeout)
	defer cancel()
	for h.heard[payload] == 0 {
		if err := h.conn.WaitForNotification(ctx); err != nil {
			return codeOf(err)
		}
	}
	return ""
}

// TestContractListenersUnderLoad: while clients of two gateways notify without a pause, the listeners of one get each notification
// once, through switchovers and those that are called off (PROTOCOL 16.20).
func TestContractListenersUnderLoad(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, pgLab *pgtest.Lab) {
		l := newHandoverLab(t, pgLab)
		listeners := []*labListener{l.listener(0), l.listener(0), l.listener(0)}
		var sent atomic.Int64
		var stop atomic.Bool
		var notifiers, readers sync.WaitGroup
		for _, h := range listeners {
			readers.Go(func() {
				if code := h.await(t.Context(), "last"); code != "" {
					t.Errorf("a listener gets %s", code)
				}
			})
		}
		t.Cleanup(func() { stop.Store(true); notifiers.Wait(); readers.Wait() })
		for _, gateway := range []int{0, 1, 1} {
			conn := l.session(gateway, "select 1")
			notifiers.Go(func() {
				for !stop.Load() {
					if _, err := conn.Exec(t.Context(), fmt.Sprintf("insert into t values (1); notify jobs, '%d'", sent.Add(1))).ReadAll(); err != nil {
						t.Errorf("a notifier gets %v", err)
						return
					}
				}
			})
		}
		awaitLoad := func() {
			from := sent.Load()
			pgtest.Wait(t, "the clients notify", testTimeout, func() bool { return sent.Load() > from+50 })
		}
		late := l.session(1, "select 1")
		for round := range 3 {
			awaitLoad()
			l.hold()
			l.awaitDrain(0)
			l.callOff()
			awaitLoad()
			l.gateways[1].execAll(late, fmt.Sprintf("begin|notify jobs, 'late %d'", round))
			l.hold()
			l.await("only the other gateway's transaction is open", func(g *Gateway) bool { return g != l.gateways[0].g || g.drainStep() == stepHeld })
			l.gateways[1].execAll(late, "commit")
			l.awaitDrain(0)
			l.finish()
		}
		awaitLoad()
		stop.Store(true)
		notifiers.Wait()
		l.gateways[1].execAll(late, "notify jobs, 'last'")
		readers.Wait()
		for _, h := range listeners {
			if want := int(sent.Load()) + 4; len(h.heard) != want {
				t.Errorf("a listener has %d of %d notifications", len(h.heard), want)
			}
			for payload, times := range h.heard {
				if times != 1 {
					t.Errorf("%s has come %d times", payload, times)
				}
			}
		}
	})
}

// TestContractListenerProof: a transaction between a listener's two servers ends it, unless that was rolled back or is the node's
// own (PROTOCOL 16.20).
func TestContractListenerProof(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, pgLab *pgtest.Lab) {
		l := newHandoverLab(t, pgLab)
		commit := func() uint64 {
			xid, _ := strconv.ParseUint(l.old.One("select pg_current_xact_id()"), 10, 64)
			return xid
		}
		nothing := func() {}
		for _, c := range []struct {
			name                    string
			beforeStop, beforeServe func()
			want                    string
		}{
			{"a direct client's commit at the old primary", func() { commit() }, nothing, ends},
			{"and at the new one", nothing, func() { commit() }, ends},
			{"the node's commit", nothing, func() { l.ownXID.Store(commit()) }, ""},
			{"the node's and another", nothing, func() { commit(); l.ownXID.Store(commit()) }, ends},
		} {
			h := l.listener(0)
			l.hold()
			l.awaitDrain(0)
			c.beforeStop()
			end := l.stop()
			l.promote()
			c.beforeServe()
			l.serve(end)
			l.session(1, "notify jobs, 'next'")
			if got := h.await(t.Context(), "next"); got != c.want {
				t.Errorf("%s: the listener gets %q, want %q", c.name, got, c.want)
			}
			_ = h.conn.Close(t.Context())
			l.follow()
		}

		// Transactions outlast the time in which sessions may finish. One then commits, or all are rolled back by the stop.
		l.drain = time.Second
		for _, commits := range []bool{true, false} {
			h, late := l.listener(0), l.session(1, "begin|insert into t values (1)|notify jobs, 'late'")
			l.hold()
			l.gateways[0].waitSession(func(cs *clientSession) bool { return cs.state.MovesListener() })
			if commits {
				l.gateways[1].execAll(late, "commit")
				l.awaitDrain(0)
			}
			l.finish()
			l.session(1, "notify jobs, 'next'")
			if got := h.await(t.Context(), "next"); got != "" || (h.heard["late"] == 1) != commits {
				t.Errorf("a late transaction commits: %t. The listener gets %q after %v", commits, got, h.heard)
			}
			_ = h.conn.Close(t.Context())
		}
	})
}
