// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// isolate cuts one node off from all others.
func (w *World) isolate(n *node) {
	for _, o := range w.nodes {
		if o != n {
			w.net.cut[n.idx][o.idx], w.net.cut[o.idx][n.idx] = true, true
			w.net.cutPG[n.idx][o.idx], w.net.cutPG[o.idx][n.idx] = true, true
		}
	}
}

// standbys are the data nodes that do not serve.
func (w *World) standbys() []*node {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool { return n == w.serving() || n.witness })
}

// TestManualPromotion: somebody calls pg_promote() on a partitioned standby, whose agent learns neither of that nor of
// the epoch that follows elsewhere. The two timeline numbers differ, so the WAL identifies the promotion even to a PID
// 1 that was down at the time (PROTOCOL 5.5.h).
func TestManualPromotion(t *testing.T) {
	w := newWorld(t, Options{Seed: 31})
	w.startAll()
	healthy(t, w, 30*time.Second)
	s, target := w.standbys()[0], w.standbys()[1]
	w.isolate(s)
	s.life.pg.promoteExternally()
	tl := s.vol.pg.end().Timeline
	s.kill()
	w.serving().life.post(agent.Requested{Request: cluster.Request{ID: 1, Op: "switchover", Target: target.name}})
	if err := w.Run(4 * time.Second); err != nil {
		t.Fatalf("%v\n%s", err, w.Tail())
	}
	if got := w.check.newest.Epoch(); got.Epoch != 2 || got.Timeline == tl {
		t.Fatalf("epoch %d is on timeline %d, and so is what somebody promoted\n%s", got.Epoch, got.Timeline, w.Tail())
	}
	w.net.heal()
	s.start()
	healthy(t, w, 30*time.Second)
	if slices.ContainsFunc(s.vol.pg.recs, func(r walRecord) bool { return r.tl == tl }) {
		t.Fatalf("%s follows, and holds timeline %d that nobody assigned", s.name, tl)
	}
}

// TestManualPromotionOfTheElected: the node that was elected is promoted by somebody else, while others follow it
// already. They all hold what they received, so it must not be worthless (PROTOCOL 5.6.b).
func TestManualPromotionOfTheElected(t *testing.T) {
	for seed := range uint64(50) { // in some of them somebody follows before it has promoted
		if promoteElectedExternally(t, seed) {
			return
		}
	}
	t.Fatal("it promoted before anybody followed, each time: this test proves nothing")
}

func promoteElectedExternally(t *testing.T, seed uint64) bool {
	w := newWorld(t, Options{Seed: seed})
	w.startAll()
	healthy(t, w, 30*time.Second)
	was := w.serving()
	was.wipe()
	var c *node
	for c == nil || len(c.life.pg.senders) == 0 { // until a standby follows the elected node
		if err := w.Run(time.Millisecond); err != nil || w.now > time.Minute {
			t.Fatalf("nobody follows: %v\n%s", err, w.Tail())
		}
		if s := w.check.newest; s.Phase == cluster.PhasePromoting {
			c = w.nodeNamed(string(s.NameOf(s.Primary())))
		}
	}
	if c.life.pg.rw {
		return false
	}
	c.life.pg.promoteExternally()
	was.start()
	healthy(t, w, 30*time.Second)
	return true
}

// TestShortPromotion: the elected node cannot read its last records while it is promoted, and begins its timeline
// before them. Only the dead primary has these commits too, so nobody may win until it is back (PROTOCOL 5.6.h).
func TestShortPromotion(t *testing.T) {
	w := newWorld(t, Options{Seed: 5})
	w.startAll()
	healthy(t, w, 30*time.Second)
	was, c, behind := w.serving(), w.standbys()[0], w.standbys()[1]
	behind.kill()
	run := func(d time.Duration) {
		t.Helper()
		if err := w.Run(d); err != nil {
			t.Fatalf("%v\n%s", err, w.Tail())
		}
	}
	run(2 * time.Second)
	c.life.pg.unread = len(c.vol.pg.recs)
	run(2 * time.Second)
	was.kill()
	behind.start()
	run(time.Minute)
	if c.vol.pg.end().Timeline == 1 || w.serving() != nil {
		t.Fatalf("%s is at %s; somebody serves: %t\n%s", c.name, c.vol.pg.end(), w.serving() != nil, w.Tail())
	}
	was.start()
	healthy(t, w, time.Minute)
}
