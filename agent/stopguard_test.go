// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestStopWaits(t *testing.T) {
	healthyPeer := func(name cluster.NodeName, f func(*stopPeer)) stopPeer {
		n := stopPeer{name: name, present: true, healthy: true}
		if f != nil {
			f(&n)
		}
		return n
	}
	guarded := func(n *stopPeer) { n.guarded = true }
	for _, c := range []struct {
		name   string
		self   stopPeer
		others []stopPeer
		want   string
	}{
		{"all are healthy", healthyPeer("pg2", nil), []stopPeer{healthyPeer("pg1", nil), healthyPeer("pg3", nil)}, ""},
		{"alone", healthyPeer("pg1", nil), nil, ""},
		{"one is down, one clones", healthyPeer("pg2", nil), []stopPeer{{name: "pg1"}, healthyPeer("pg3", func(n *stopPeer) { n.healthy = false })},
			"pg1 is not reachable, pg3 is not in sync"},
		{"one is on its way out", healthyPeer("pg2", nil), []stopPeer{healthyPeer("pg1", func(n *stopPeer) { n.leaving = true })}, "pg1 is stopping"},
		{"both standbys and the primary are to stop: the first", healthyPeer("pg2", nil), []stopPeer{
			healthyPeer("pg1", func(n *stopPeer) { n.guarded, n.primary = true, true }), healthyPeer("pg3", guarded),
		}, ""},
		{"the second", healthyPeer("pg3", nil), []stopPeer{
			healthyPeer("pg1", func(n *stopPeer) { n.guarded, n.primary = true, true }), healthyPeer("pg2", guarded),
		}, "pg2 is to stop first"},
		{"the primary goes last", healthyPeer("pg1", func(n *stopPeer) { n.primary = true }), []stopPeer{healthyPeer("pg2", guarded), healthyPeer("pg3", nil)},
			"pg2 is to stop first"},
	} {
		if got := stopBlockers(c.self, c.others); got != c.want {
			t.Errorf("%s: waits for %q, want %q", c.name, got, c.want)
		}
	}
	// Of any two nodes that wait, exactly one may stop: there is no deadlock, and they do not stop at once.
	for _, a := range []stopPeer{healthyPeer("pg1", nil), healthyPeer("pg1", func(n *stopPeer) { n.primary = true })} {
		b := healthyPeer("pg2", func(n *stopPeer) { n.primary = !a.primary })
		if stopsBefore(a, b) == stopsBefore(b, a) {
			t.Errorf("%+v and %+v have no order", a, b)
		}
	}
}
