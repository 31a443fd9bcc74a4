// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// unlisted counts the upstream settings with an application_name that is in no list of synchronous standbys.
func unlisted(trace string, n *node) int {
	count := 0
	for line := range strings.SplitSeq(trace, "\n") {
		if strings.Contains(line, string(n.name)+" ") && strings.Contains(line, " order: ") && strings.Contains(line, cluster.ClonePrefix) {
			count++
		}
	}
	return count
}

// TestCatchUpOnce: the best position is on a standby that must not win; the other one, which lags behind, takes its WAL
// first, with one upstream setting (PROTOCOL 5.4.c).
func TestCatchUpOnce(t *testing.T) {
	var trace bytes.Buffer
	w := newWorld(t, Options{Seed: 41, Data: 3, Clients: 3, Out: &trace})
	ahead := w.nodes[2]
	ahead.zeroPriority = true
	w.startAll()
	healthy(t, w, 30*time.Second)
	primary := w.serving()
	var behind *node
	for _, n := range w.nodes {
		if n != primary && n != ahead {
			behind = n
		}
	}
	w.net.cutPG[primary.idx][behind.idx], w.net.cutPG[behind.idx][primary.idx] = true, true
	if err := w.Run(time.Second); err != nil {
		t.Fatal(err)
	}
	at := w.now
	primary.kill()
	ok, err := w.Until(10*time.Second, func() bool { return w.serving() == behind && w.check.lastAck > at+time.Millisecond })
	if err != nil || !ok {
		t.Fatalf("no failover to %s: %v\n%s", behind.name, err, w.Tail())
	}
	if n := unlisted(trace.String(), behind); n != 1 {
		t.Errorf("%s had its upstream set %d times for its catch-up\n%s", behind.name, n, w.Tail())
	}
	t.Logf("first write after %s", w.check.lastAck-at)
	w.net.heal()
	primary.start()
	healthy(t, w, 30*time.Second)
}

// TestCatchUpFromStopped: the best position is on the old primary, whose Postgres crashed and which must not win. It
// starts Postgres again, in recovery, so that others can take its WAL. With the other member's report its position
// would not count (PROTOCOL 5.4.a), so that one is killed before: whether it is in time is a matter of the seed.
func TestCatchUpFromStopped(t *testing.T) {
	for seed := uint64(42); seed < 92; seed++ {
		if catchUpFromStopped(t, seed) {
			return
		}
	}
	t.Error("no node was asked to catch up in 50 seeds: this test proves nothing")
}

func catchUpFromStopped(t *testing.T, seed uint64) (caughtUp bool) {
	t.Helper()
	var trace bytes.Buffer
	w := newWorld(t, Options{Seed: seed, Data: 3, Clients: 3, Out: &trace})
	w.nodes[0].zeroPriority = true
	w.startAll()
	healthy(t, w, 30*time.Second)
	primary := w.serving()
	if primary != w.nodes[0] {
		t.Fatal("the founder does not serve")
	}
	for _, n := range w.nodes[1:] {
		w.net.cutPG[primary.idx][n.idx], w.net.cutPG[n.idx][primary.idx] = true, true
	}
	if err := w.Run(500 * time.Millisecond); err != nil {
		t.Fatal(err)
	}
	w.net.heal()
	at := w.now
	primary.life.terminatePostgres("crashed")
	primary.life.post(agent.Exited{Why: "crashed"})
	asked := func() bool { return strings.Contains(trace.String(), "stepping down as primary") }
	if ok, err := w.Until(time.Second, asked); err != nil || !ok {
		t.Fatalf("the primary does not step down: %v", err)
	}
	w.nodes[1].kill()
	ok, err := w.Until(20*time.Second, func() bool {
		return w.serving() != nil && w.serving() != primary && w.check.lastAck > at
	})
	if err != nil || !ok {
		t.Fatalf("no failover: %v\n%s", err, w.Tail())
	}
	caughtUp = unlisted(trace.String(), w.serving()) == 1
	w.nodes[1].start()
	healthy(t, w, 30*time.Second)
	return caughtUp
}
