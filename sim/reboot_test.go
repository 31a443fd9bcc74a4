// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// stopHost signals all containers at once, as Docker does before a reboot, and waits for their exit.
func stopHost(t *testing.T, w *World) {
	t.Helper()
	for _, n := range w.nodes {
		w.after(w.between(0, 20*time.Millisecond), func() { n.life.post(agent.StopRequested{}) })
	}
	allDown := func() bool { return !slices.ContainsFunc(w.nodes, func(n *node) bool { return n.life != nil }) }
	if ok, err := w.Until(time.Minute, allDown); err != nil || !ok {
		t.Fatalf("seed %d: the nodes do not stop: %v\n%s", w.opt.Seed, err, w.Tail())
	}
	for _, n := range w.nodes {
		n.vol.served = false
	}
}

// TestCleanReboot: the host of all nodes reboots, and the primary goes on in its epoch. Any election would start it as a
// standby, which empties its unlogged tables (PROTOCOL 5.8, 10.3.b, 10.4).
func TestCleanReboot(t *testing.T) {
	layouts := []Options{{Data: 3}, {Data: 2, Witnesses: 1}, {Data: 5}}
	for name, c := range map[string]struct{ primaryStops, standbyStops, primaryLate time.Duration }{
		"all at once":                    {},
		"the primary starts last":        {primaryLate: 8 * time.Second},
		"the primary's shutdown is long": {primaryStops: 7 * time.Second},
		"a standby's shutdown is long":   {standbyStops: 7 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(9) {
				opt := layouts[seed%3]
				opt.Seed, opt.Clients = seed+1, 1
				w := newWorld(t, opt)
				w.startAll()
				healthy(t, w, time.Minute)
				primary, epoch := w.serving(), w.check.newest.Epoch().Epoch
				for _, n := range w.nodes {
					n.shutdownTakes = c.standbyStops
				}
				primary.shutdownTakes = c.primaryStops
				stopHost(t, w)

				for _, n := range w.nodes {
					delay := w.between(0, 500*time.Millisecond)
					if n == primary {
						delay += c.primaryLate
					}
					w.after(delay, n.start)
				}
				healthy(t, w, time.Minute)
				if now := w.check.newest.Epoch().Epoch; now != epoch {
					t.Fatalf("seed %d: epoch %d has become %d\n%s", opt.Seed, epoch, now, w.Summary())
				}
			}
		})
	}
}

// TestPrimaryStaysAwayAfterReboot: the others wait for it only for a while (PROTOCOL 10.4).
func TestPrimaryStaysAwayAfterReboot(t *testing.T) {
	w := newWorld(t, Options{Seed: 1})
	w.startAll()
	healthy(t, w, time.Minute)
	primary := w.serving()
	stopHost(t, w)
	for _, n := range w.nodes {
		if n != primary {
			n.start()
		}
	}
	if ok, err := w.Until(cluster.ReturnWait+3*time.Second, func() bool { return w.serving() != nil }); err != nil || !ok {
		t.Fatalf("no other node serves: %v\n%s", err, w.Tail())
	}
}

// TestNoWaitForResignedPrimary: a primary that has given its epoch up before the stop will ask for no lease, so the others
// do not wait for that (PROTOCOL 10.4).
func TestNoWaitForResignedPrimary(t *testing.T) {
	w := newWorld(t, Options{Seed: 1})
	w.startAll()
	healthy(t, w, time.Minute)
	primary := w.serving()
	stopHost(t, w)
	primary.vol.promise = w.check.newest.Epoch().Epoch + 1
	w.startAll()
	if ok, err := w.Until(cluster.ReturnWait/2, func() bool { return w.serving() != nil }); err != nil || !ok {
		t.Fatalf("no node serves: %v\n%s", err, w.Tail())
	}
}
