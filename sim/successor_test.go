// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
)

// restartContainer stops a node cleanly, starts it again, and waits for redundancy.
func restartContainer(t *testing.T, w *World, n *node) {
	t.Helper()
	n.life.post(agent.StopRequested{})
	if ok, err := w.Until(time.Minute, func() bool { return n.life == nil }); err != nil || !ok {
		t.Fatalf("seed %d: %s does not stop: %v\n%s", w.opt.Seed, n.name, err, w.Tail())
	}
	n.start()
	healthy(t, w, time.Minute)
	w.mustRun(t, time.Second) // until the primary has its status too
}

func standbysOf(w *World, primary *node) []*node {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool { return n == primary })
}

// TestSeriesMovesPrimaryOnce: all containers are restarted in turn, twice, with the primary in the second place. It hands
// over to the node that has had its turn (PROTOCOL 10.10).
func TestSeriesMovesPrimaryOnce(t *testing.T) {
	for seed := range uint64(6) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3 + 2*int(seed%2), Clients: 2})
		w.startAll()
		healthy(t, w, time.Minute)
		for range 2 {
			primary, epoch := w.serving(), w.check.newest.Epoch().Epoch
			for _, n := range slices.Insert(standbysOf(w, primary), 1, primary) {
				restartContainer(t, w, n)
			}
			if moves := w.check.newest.Epoch().Epoch - epoch; moves != 1 {
				t.Fatalf("seed %d: the primary has moved %d times\n%s", seed+1, moves, w.Summary())
			}
		}
	}
}

// TestNewcomerIsLastChoice: a machine was replaced, and its container restarted since. The primary hands over to it only if
// no other standby can take over (PROTOCOL 10.10).
func TestNewcomerIsLastChoice(t *testing.T) {
	for seed := range uint64(8) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Clients: 2})
		w.startAll()
		healthy(t, w, time.Minute)
		primary := w.serving()
		standbys := standbysOf(w, primary)
		newcomer, want := standbys[0], standbys[1]
		newcomer.wipe()
		newcomer.start()
		w.mustRun(t, 10*time.Second) // until it has taken its own place
		healthy(t, w, time.Minute)
		restartContainer(t, w, newcomer)
		if seed%4 == 3 {
			want.zeroPriority = true
			restartContainer(t, w, want)
			want = newcomer
		}
		restartContainer(t, w, primary)
		if got := w.serving(); got != want {
			t.Fatalf("seed %d: %s is the primary, and not %s\n%s", seed+1, got.name, want.name, w.Summary())
		}
	}
}
