// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// How long the loss of a data node may hold commits up with PGQUORUM_DEGRADE=auto.
const (
	lossPause  = 3 * time.Second // the lease, and a change of the durability set
	deathPause = time.Second     // if the others can prove it
)

// cutFrom loses all packets from one node to the others.
func (w *World) cutFrom(n *node, others ...*node) {
	for _, o := range others {
		w.net.cut[n.idx][o.idx], w.net.cutPG[n.idx][o.idx] = true, true
	}
}

func (w *World) cutBetween(n *node, others ...*node) {
	for _, o := range others {
		w.cutFrom(n, o)
		w.cutFrom(o, n)
	}
}

// expectAlone checks that a node soon serves as the whole durability set. A client that waits for the lost node gives up
// only after clientPatience.
func (m *pauseMeter) expectAlone(n *node, limit time.Duration) {
	m.t.Helper()
	m.until("one copy", limit, func() bool {
		s := m.w.check.newest
		return len(s.D.Set) == 1 && s.Pending == nil && s.Primary() == n.vol.inc && n.life.pg.gate
	})
	m.expectCommits(limit + clientPatience)
}

// awaitPair returns how long it takes until the cluster is redundant again.
func (m *pauseMeter) awaitPair() time.Duration {
	m.t.Helper()
	at := m.w.now
	m.until("redundancy", 5*time.Minute, func() bool { return m.w.Healthy() == "" })
	return m.w.now - at
}

// TestAutoDegrade: whichever data node of a pair is lost, the other goes on as soon as an election would (PROTOCOL 3.4.b).
// The lost one counts again after it has been steady (PROTOCOL 3.4.c).
func TestAutoDegrade(t *testing.T) {
	for name, c := range map[string]struct {
		lose  func(w *World, lost, left, witness *node)
		pause time.Duration
	}{
		"power cut": {func(w *World, lost, left, witness *node) {
			w.cutBetween(lost, left, witness)
			lost.kill()
			lost.vol.served = false
		}, lossPause},
		"partition":      {func(w *World, lost, left, witness *node) { w.cutBetween(lost, left, witness) }, lossPause},
		"cannot send":    {func(w *World, lost, left, witness *node) { w.cutFrom(lost, left, witness) }, lossPause},
		"cannot receive": {func(w *World, lost, left, witness *node) { w.cutFrom(left, lost); w.cutFrom(witness, lost) }, lossPause + 4*time.Second},
		"freeze":         {func(_ *World, lost, _, _ *node) { lost.freeze() }, lossPause},
		"kill":           {func(_ *World, lost, _, _ *node) { lost.kill() }, deathPause},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(8) {
				m, left, lost, witness := newPair(t, seed+1, cluster.DegradeAuto)
				if seed >= 4 {
					lost, left = left, lost
				}
				c.lose(m.w, lost, left, witness)
				m.expectAlone(left, c.pause)

				m.w.net.heal()
				lost.thaw()
				lost.start()
				if took := m.awaitPair(); took < 9*time.Second || took > 20*time.Second {
					t.Fatalf("seed %d: the node counts again after %s\n%s", seed+1, took, m.w.Summary())
				}
				m.expectCommits(c.pause + clientPatience)
			}
		})
	}
}

// TestAutoDegradeNeedsAgreement: a standby that the primary or the witness still hears is not gone. If commits wait for it,
// they do for cluster.MinDegrade.
func TestAutoDegradeNeedsAgreement(t *testing.T) {
	for seed := range uint64(4) {
		m, primary, standby, witness := newPair(t, seed+1, cluster.DegradeAuto)
		w := m.w
		w.cutBetween(standby, witness)
		w.mustRun(t, 15*time.Second)
		expectPair(t, w)
		w.net.heal()
		m.awaitPair()

		w.cutBetween(standby, primary)
		at := w.now
		w.mustRun(t, cluster.MinDegrade-time.Second)
		if w.check.lastAck > at+time.Second {
			t.Fatalf("seed %d: a commit after %s\n%s", seed+1, w.check.lastAck-at, w.Summary())
		}
		checkWritesResume(t, w)
	}
}

// TestStallsDegradeNothing: nodes that stand still for less than a lease, alone or together, stay in the durability set.
func TestStallsDegradeNothing(t *testing.T) {
	for seed := range uint64(3) {
		m, _, _, _ := newPair(t, seed+1, cluster.DegradeAuto)
		w := m.w
		longest := w.check.newest.Lease() - 50*time.Millisecond
		staysPair := func(d time.Duration) {
			t.Helper()
			end := w.now + d
			m.until("the end of the stalls", 2*d, func() bool {
				expectPair(t, w)
				return w.now >= end
			})
		}
		for _, n := range w.nodes {
			staysPair(35 * time.Second) // the nodes rest, and send their status rarely
			n.freeze()
			staysPair(longest)
			n.thaw()
		}
		for _, n := range w.nodes {
			(&nemesis{w: w}).starve(n, w.now+time.Minute, longest-50*time.Millisecond)
		}
		staysPair(70 * time.Second)
	}
}

// TestFlappingStandby: a standby that is lost again and again holds commits up once if it never stays for 10 s, and until
// its probation has outgrown its visits otherwise (PROTOCOL 3.4.c).
func TestFlappingStandby(t *testing.T) {
	for stays, want := range map[time.Duration]int{7 * time.Second: 1, 30 * time.Second: 3} {
		for seed := range uint64(2) {
			m, primary, standby, witness := newPair(t, seed+1, cluster.DegradeAuto)
			w, pauses := m.w, 0
			for range 6 {
				w.cutBetween(standby, primary, witness)
				at := w.now
				w.mustRun(t, 2*time.Second)
				if w.check.lastAck < at+time.Second {
					pauses++
				}
				w.mustRun(t, 3*time.Second)
				w.net.heal()
				w.mustRun(t, stays)
			}
			if pauses != want {
				t.Errorf("seed %d: a standby that stays for %s has held commits up %d times, want %d\n%s", seed+1, stays, pauses, want, w.Summary())
			}
			m.awaitPair()
		}
	}
}

// TestLostAsItCountsAgain: the standby is lost while its return to the durability set is pending. That is reverted as soon.
func TestLostAsItCountsAgain(t *testing.T) {
	for seed := range uint64(8) {
		m, primary, standby, witness := newPair(t, seed+1, cluster.DegradeAuto)
		standby.kill()
		m.expectAlone(primary, deathPause)
		standby.start()
		m.until("its return", time.Minute, func() bool { return m.w.check.newest.Pending != nil })
		m.w.cutBetween(standby, primary, witness)
		m.expectAlone(primary, lossPause)
	}
}

// TestPlannedStopNeedsNoProbation: a node that has announced its stop counts again at once, however long it was away. So does
// one that was lost, if the primary has to stop.
func TestPlannedStopNeedsNoProbation(t *testing.T) {
	for seed := range uint64(8) {
		m, primary, standby, _ := newPair(t, seed+1, cluster.DegradeAuto)
		m.stop(standby)
		m.w.mustRun(t, 20*time.Second)
		standby.start()
		if took := m.awaitPair(); took > 3*time.Second {
			t.Fatalf("seed %d: the standby counts again after %s\n%s", seed+1, took, m.w.Summary())
		}

		standby.kill()
		m.expectAlone(primary, deathPause)
		standby.start()
		m.w.mustRun(t, 3*time.Second)
		m.stop(primary)
		m.expectAlone(standby, switchoverPause)
	}
}

// TestCutPairOutlastsNoClient: if only the link between the data nodes is cut, commits first wait on the primary, and then each node
// is elected in turn. A gateway's wait runs only while no node admits clients, and must outlast that (PROTOCOL 16.3).
func TestCutPairOutlastsNoClient(t *testing.T) {
	const gatewayWait = cluster.MinDegrade + 10*time.Second
	admits := func(n *node) bool { return n.life.pg != nil && n.life.pg.gate }
	for seed := range uint64(4) {
		m, primary, standby, _ := newPair(t, seed+1, cluster.DegradeAuto)
		w := m.w
		w.cutBetween(standby, primary)
		cutAt, admittedAt := w.now, w.now
		m.until("a commit", 45*time.Second, func() bool {
			if w.now-admittedAt >= gatewayWait {
				t.Fatalf("seed %d: no node has admitted clients for %s\n%s", seed+1, gatewayWait, w.Summary())
			}
			if admits(primary) || admits(standby) {
				admittedAt = w.now
			}
			return w.check.lastAck > cutAt+time.Second
		})
	}
}
