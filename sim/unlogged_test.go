// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// hasCopy reports whether the node that serves was promoted at the position of a copy that it holds.
func hasCopy(w *World) bool {
	return w.serving().life.unloggedFrom == w.check.newest.Epoch().Elected
}

func requestOn(r cluster.Request) func(*node) {
	r.ID = 1
	return func(primary *node) { primary.life.post(agent.Requested{Request: r}) }
}

// TestUnloggedGoWithPrimary: no timeout of the cluster ends a copy, and only a kind that can wait is called off (PROTOCOL 10.11).
func TestUnloggedGoWithPrimary(t *testing.T) {
	const short, long = 4 * time.Second, 40 * time.Second
	switchover, restart := requestOn(cluster.Request{Op: cluster.OpSwitchover}), requestOn(cluster.Request{Op: cluster.OpRestart})
	stop := func(primary *node) { primary.life.post(agent.StopRequested{}) }
	for name, c := range map[string]struct {
		takes         time.Duration
		event         func(primary *node)
		moves, copies bool
	}{
		"a switchover":                 {short, switchover, true, true},
		"a rolling restart":            {short, restart, true, true},
		"a stop":                       {short, stop, true, true},
		"too long for a switchover":    {long, switchover, false, false},
		"too long for a restart":       {long, restart, false, false},
		"too long for a stop":          {long, stop, true, false},
		"the pause is accepted":        {long, requestOn(cluster.Request{Op: cluster.OpSwitchover, MayPause: true}), true, true},
		"the loss is accepted":         {long, requestOn(cluster.Request{Op: cluster.OpSwitchover, MayLoseUnlogged: true}), true, false},
		"an accepted loss is no order": {short, requestOn(cluster.Request{Op: cluster.OpSwitchover, MayLoseUnlogged: true}), true, true},
	} {
		t.Run(name, func(t *testing.T) {
			for seed, opt := range []Options{{Data: 3}, {Data: 2, Witnesses: 1}} {
				opt.Seed, opt.Clients, opt.UnloggedCopy = uint64(seed)+1, 1, c.takes
				w := newWorld(t, opt)
				w.startAll()
				healthy(t, w, time.Minute)
				primary, epoch := w.serving(), w.check.newest.Epoch().Epoch
				c.event(primary)
				if err := w.Run(c.takes + 10*time.Second); err != nil {
					t.Fatalf("%v\n%s", err, w.Summary())
				}
				w.startAll()
				healthy(t, w, time.Minute)
				elections := w.check.newest.Epoch().Epoch - epoch
				moved := w.serving() != primary
				if moved != c.moves || moved != (elections == 1) || (moved && hasCopy(w) != c.copies) || w.check.newest.Restarting() {
					t.Fatalf("seed %d: %d elections, moved: %t, copied: %t\n%s", opt.Seed, elections, moved, hasCopy(w), w.Summary())
				}
			}
		})
	}
}

// TestUnloggedCopyIsInterrupted: clients wait no longer than for a failover if either end of the copy dies.
func TestUnloggedCopyIsInterrupted(t *testing.T) {
	for _, victim := range []string{"primary", "target"} {
		t.Run(victim, func(t *testing.T) {
			w := newWorld(t, Options{Seed: 1, Data: 3, Clients: 2, UnloggedCopy: 4 * time.Second})
			w.startAll()
			healthy(t, w, time.Minute)
			primary := w.serving()
			nodes := map[string]*node{"primary": primary, "target": w.nodes[(primary.idx+1)%3]}
			requestOn(cluster.Request{Op: cluster.OpSwitchover, Target: nodes["target"].name})(primary)
			copies := func() bool { return primary.life.m.Status().Task == string(agent.TaskCopyUnlogged) }
			if ok, err := w.Until(10*time.Second, copies); err != nil || !ok {
				t.Fatalf("no copy begins: %v\n%s", err, w.Tail())
			}
			nodes[victim].life.end(false)
			if ok, err := w.Until(8*time.Second, func() bool { return w.serving() != nil }); err != nil || !ok || hasCopy(w) {
				t.Fatalf("a node serves: %t, %v\n%s", ok, err, w.Tail())
			}
			w.startAll()
			healthy(t, w, time.Minute)
		})
	}
}

// TestUnloggedKeepNoSlowPrimary: it tries a shutdown and a copy for some seconds, and goes in any case (PROTOCOL 26.7).
func TestUnloggedKeepNoSlowPrimary(t *testing.T) {
	for takes, copies := range map[time.Duration]bool{time.Second: true, time.Hour: false} {
		w := newSlowWorld(t, Options{UnloggedCopy: takes})
		crawlingDisk(w.World, w.primary)
		w.pass(time.Minute)
		w.expect(1, 1, w.primary, "its disk is slow")
		if w.serving() == w.primary || hasCopy(w.World) != copies {
			t.Errorf("with a copy of %s, %s serves, copied: %t\n%s", takes, w.serving().name, hasCopy(w.World), w.Summary())
		}
	}
}
