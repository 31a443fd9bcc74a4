// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// major is the version that all data nodes have; zero: they differ.
func (w *World) major() int {
	got := 0
	for _, n := range w.nodes {
		if n.witness {
			continue
		}
		if got != 0 && n.vol.pg.major != got {
			return 0
		}
		got = n.vol.pg.major
	}
	return got
}

// upgraded upgrades the data, however often pg_upgrade fails.
func upgraded(t *testing.T, w *World) {
	t.Helper()
	for try := 0; w.major() != newMajor; try++ {
		a := runRequest(t, w, w.nodes[int(w.opt.Seed)%len(w.nodes)], cluster.Request{Op: cluster.OpUpgrade})
		if try == 30 {
			t.Fatalf("seed %d: the answer is %+v\n%s", w.opt.Seed, a, w.Tail())
		}
		if !a.OK { // a refusal takes no time, and the primary may not have heard yet that all is well
			w.mustRun(t, time.Second)
		}
		healthy(t, w, time.Minute)
		if a.OK != (w.major() == newMajor) {
			t.Fatalf("seed %d: the answer is %+v, and the data is of version %d\n%s", w.opt.Seed, a, w.major(), w.Tail())
		}
	}
}

// TestUpgrade: the data is upgraded, rolled back and upgraded again, and the upgrade is finished (PROTOCOL 20).
func TestUpgrade(t *testing.T) {
	for seed := range uint64(8) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3 + int(seed%2), Clients: 3})
		w.startAll()
		healthy(t, w, 30*time.Second)
		upgraded(t, w)
		keeper := w.check.newest.WayBack.Keeper
		if w.volume(keeper).alternate == nil {
			t.Fatalf("seed %d: the old data is gone\n%s", w.opt.Seed, w.Tail())
		}
		a := runRequest(t, w, w.nodes[seed%3], cluster.Request{Op: cluster.OpUpgrade, Undo: true})
		if !a.OK || !strings.Contains(a.Msg, "this loses everything written since") || w.major() != newMajor {
			t.Fatalf("seed %d: the answer is %+v\n%s", w.opt.Seed, a, w.Tail())
		}
		w.mayLose = true
		if a = runRequest(t, w, w.nodes[seed%3], cluster.Request{Op: cluster.OpUpgrade, Undo: true, MayLose: true}); !a.OK {
			t.Fatalf("seed %d: the answer is %+v\n%s", w.opt.Seed, a, w.Tail())
		}
		w.mayLose = false
		healthy(t, w, time.Minute)
		if w.major() != oldMajor {
			t.Fatalf("seed %d: the data is of version %d after the rollback\n%s", w.opt.Seed, w.major(), w.Tail())
		}
		upgraded(t, w)
		if a = runRequest(t, w, w.nodes[seed%3], cluster.Request{Op: cluster.OpUpgrade, Finish: true}); !a.OK {
			t.Fatalf("seed %d: the answer is %+v\n%s", w.opt.Seed, a, w.Tail())
		}
		w.mustRun(t, 5*time.Second)
		for _, n := range w.nodes {
			if n.vol.alternate != nil {
				t.Fatalf("seed %d: %s keeps the old data\n%s", w.opt.Seed, n.name, w.Tail())
			}
		}
	}
}

// TestInterruptedUpgrade: a node dies or freezes at any moment of an upgrade, and comes back later. Whichever version the
// data has then, every node has the same, and no acknowledged commit is lost.
func TestInterruptedUpgrade(t *testing.T) {
	ends := map[int]int{}
	for seed := range uint64(60) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Clients: 3, Witnesses: int(seed % 2 * 2)})
		w.startAll()
		healthy(t, w, 30*time.Second)
		w.serving().life.post(agent.Requested{Request: cluster.Request{ID: w.nextUID(), Op: cluster.OpUpgrade}})
		w.mustRun(t, time.Duration(w.rng.IntN(16000))*time.Millisecond)
		for range 1 + w.rng.IntN(2) {
			n := w.nodes[w.rng.IntN(3)]
			if n.life == nil {
				continue
			}
			if w.chance(0.3) {
				n.freeze()
				w.mustRun(t, time.Duration(w.rng.IntN(8000))*time.Millisecond)
				n.thaw()
			} else {
				n.kill()
				w.mustRun(t, time.Duration(w.rng.IntN(3000))*time.Millisecond)
				n.start()
			}
		}
		healthy(t, w, 3*time.Minute)
		if w.major() == 0 {
			t.Fatalf("seed %d: the nodes have different versions\n%s", w.opt.Seed, w.Tail())
		}
		ends[w.major()]++
	}
	if ends[oldMajor] < 5 || ends[newMajor] < 5 {
		t.Errorf("runs by final major version: %v", ends)
	}
}

// TestLostAfterUpgrade: the new primary is permanently lost when the third node has just copied the new data. The two
// others serve.
func TestLostAfterUpgrade(t *testing.T) {
	for seed := range uint64(8) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Clients: 3})
		w.startAll()
		healthy(t, w, 30*time.Second)
		for w.major() != newMajor {
			if a := runRequest(t, w, w.nodes[0], cluster.Request{Op: cluster.OpUpgrade}); !a.OK {
				healthy(t, w, time.Minute)
				continue
			}
			w.serving().kill()
			at := w.now
			w.mustRun(t, 30*time.Second)
			if w.check.lastAck < at+10*time.Second {
				t.Fatalf("seed %d: nobody serves\n%s", w.opt.Seed, w.Tail())
			}
			break
		}
	}
}

// TestLostInUpgrade: a standby is permanently lost while the primary's old data is already unusable. The two others
// serve.
func TestLostInUpgrade(t *testing.T) {
	for seed := range uint64(16) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Clients: 3})
		w.startAll()
		healthy(t, w, 30*time.Second)
		p := w.serving()
		p.life.post(agent.Requested{Request: cluster.Request{ID: w.nextUID(), Op: cluster.OpUpgrade}})
		for began := w.now; p.vol.alternate == nil && w.now < began+time.Minute; {
			w.mustRun(t, time.Millisecond)
		}
		if p.vol.alternate == nil { // pg_upgrade has failed
			continue
		}
		victim := slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool { return n == p })[seed%2]
		if seed%4 < 2 {
			victim.kill()
		} else {
			victim.freeze()
		}
		w.mustRun(t, time.Minute)
		if w.check.lastAck < w.now-5*time.Second {
			t.Errorf("seed %d: nobody serves\n%s", w.opt.Seed, w.Tail())
		}
		if seed%4 < 2 && p.vol.pg.major != oldMajor { // that a node is frozen may not show before the upgrade is done
			t.Errorf("seed %d: the old data is given up, and nobody is there to keep them\n%s", w.opt.Seed, w.Tail())
		}
	}
}
