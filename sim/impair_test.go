// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/tools/impair"
)

// TestImpairmentsSlowCommits proves each fault by what clients get done, before the cluster can react and after its end.
func TestImpairmentsSlowCommits(t *testing.T) {
	faults := map[string]func(*node){"disk": func(n *node) { n.vol.disk.iops = 5 }}
	for _, link := range []impair.Link{{Delay: 150 * time.Millisecond}, {Loss: 35}, {Kbit: 500}, {MTU: 1400}} {
		for _, dir := range impair.Both.Each() {
			faults[fmt.Sprintf("%s %+v", dir, link)] = func(n *node) { n.w.net.impair(n, dir, link) }
		}
	}
	for name, fault := range faults {
		w := busyWorld(t, 1, 0)
		commits := func() int {
			before := len(w.check.acks)
			w.mustRun(t, 5*time.Second)
			return len(w.check.acks) - before
		}
		before := commits()
		for _, n := range w.nodes {
			fault(n)
		}
		during := commits()
		(&nemesis{w: w}).heal()
		w.mustRun(t, maxDelay)
		healthy(t, w, recoveryTimeout)
		if after := commits(); during > before/2 || after < before*3/4 {
			t.Errorf("%s: %d commits before, %d during and %d after it", name, before, during, after)
		}
	}
}

// TestUnheardPrimaryStays: the raft leader does not hear a primary that is idle, or whose commits go on (PROTOCOL 5.1.e).
func TestUnheardPrimaryStays(t *testing.T) {
	for _, clients := range []int{0, 3} {
		w := newWorld(t, Options{Seed: 1, Data: 3, Clients: clients})
		w.startAll()
		w.mustRun(t, 30*time.Second)
		s, primary, epoch := newScenarioWorld(w, false), string(w.serving().name), w.check.newest.Epoch().Epoch
		leader, err := s.Leader(t.Context())
		if err != nil || leader == primary {
			t.Fatalf("%q leads raft: %v", leader, err)
		}
		s.Cut(t.Context(), "all", primary, leader)
		if w.mustRun(t, time.Minute); w.check.newest.Epoch().Epoch != epoch {
			t.Errorf("an election with %d clients:\n%s", clients, w.Summary())
		}
	}
}

// TestDistantPrimariesFail kills the primary of distant nodes, and its successor at each step of PROTOCOL 5.5.j.
func TestDistantPrimariesFail(t *testing.T) {
	const delay = 20 * time.Millisecond
	for step := range 12 {
		w := newWorld(t, Options{Seed: uint64(step + 1), Data: 3, Clients: 2})
		for _, n := range w.nodes {
			w.net.impair(n, impair.Out, impair.Link{Delay: delay})
		}
		w.startAll()
		healthy(t, w, time.Minute)
		w.mustRun(t, 4*time.Second)
		first, epoch := w.serving(), w.check.newest.Epoch().Epoch
		first.kill()
		if elected, err := w.Until(time.Minute, func() bool { return w.check.newest.Epoch().Epoch > epoch }); !elected {
			t.Fatalf("no election: %v", err)
		}
		w.mustRun(t, time.Duration(step)*delay)
		second := w.nodeNamed(string(w.check.newest.NameOf(w.check.newest.Primary())))
		second.kill()
		first.start()
		w.after(3*time.Second, second.start)
		w.mustRun(t, 4*time.Second)
		healthy(t, w, recoveryTimeout)
	}
}
