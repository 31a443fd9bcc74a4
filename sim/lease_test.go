// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestLeaseChanges: every node is restarted with a longer lease, then with a short one. Each time the log ends up with
// it, and a failover afterwards waits out what was granted (PROTOCOL 4.2, 4.7); the checkers watch I2 meanwhile.
func TestLeaseChanges(t *testing.T) {
	w := newWorld(t, Options{Seed: 11})
	w.startAll()
	healthy(t, w, 30*time.Second)
	for _, ms := range []int64{6000, 1500} {
		w.leaseMS = ms
		for i, n := range w.nodes {
			w.after(time.Duration(i)*4*time.Second, func() {
				n.kill()
				w.after(500*time.Millisecond, n.start)
			})
		}
		if err := w.Run(14 * time.Second); err != nil {
			t.Fatalf("%v\n%s", err, w.Tail())
		}
		healthy(t, w, 30*time.Second)
		if got := w.check.newest.LeaseMS; got != ms {
			t.Fatalf("the lease is %d ms, every node asks for %d\n%s", got, ms, w.Tail())
		}
		p := w.serving()
		p.freeze()
		w.after(12*time.Second, p.thaw)
		if err := w.Run(20 * time.Second); err != nil {
			t.Fatalf("%v\n%s", err, w.Tail())
		}
		healthy(t, w, 30*time.Second)
	}
}

// TestMutantShorter plays a case that random seeds rarely hit. The primary is partitioned, and the others make the
// lease shorter. What they have granted before still counts.
func TestMutantShorter(t *testing.T) {
	run := func(seed uint64, m Mutant) error {
		w := newWorld(t, Options{Seed: seed, Data: 3, Clients: 3, Mutant: m})
		w.startAll()
		healthy(t, w, 30*time.Second)
		n := &nemesis{w: w, rng: w.rng}
		lease := func(ms int64) {
			for _, o := range w.nodes {
				n.propose(o, cluster.Command{SetLease: &cluster.SetLease{LeaseMS: ms}})
			}
		}
		lease(10000)
		if err := w.Run(10 * time.Second); err != nil { // the primary renews it every 2 s
			return err
		}
		p, leader := w.serving(), w.leader()
		cut := func(o *node) { w.net.cut[p.idx][o.idx], w.net.cut[o.idx][p.idx] = true, true }
		cut(leader) // so its own last grant is over soon
		if err := w.Run(9 * time.Second); err != nil {
			return err
		}
		for _, o := range w.nodes {
			cut(o)
		}
		lease(cluster.LeaseMinMS)
		if ok, err := w.Until(time.Second, func() bool { return w.check.newest.LeaseMS == cluster.LeaseMinMS }); err != nil || !ok {
			return errors.Join(err, errors.New("the lease does not change"))
		}
		return w.Run(20 * time.Second)
	}
	caught := 0
	for seed := uint64(1); seed <= 10; seed++ {
		if err := run(seed, MutantNone); err != nil {
			t.Fatalf("the unmutated build, seed %d: %v", seed, err)
		}
		if err := run(seed, MutantShorter); err != nil {
			t.Logf("seed %d: %v", seed, err)
			caught++
		}
	}
	if caught == 0 {
		t.Error("not caught")
	}
}
