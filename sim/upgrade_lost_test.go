// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// upgradeUntil begins an upgrade, and returns its primary when that has upgraded data and reached holds. It returns nil if
// pg_upgrade has failed.
func upgradeUntil(t *testing.T, w *World, reached func(p *node) bool) *node {
	t.Helper()
	w.startAll()
	healthy(t, w, 30*time.Second)
	p := w.serving()
	p.life.post(agent.Requested{Request: cluster.Request{ID: w.nextUID(), Op: cluster.OpUpgrade}})
	for began := w.now; !reached(p); w.mustRun(t, time.Millisecond) {
		if w.now > began+time.Minute {
			return nil
		}
	}
	return p
}

func (w *World) mustServe(t *testing.T, n *node, major int) {
	t.Helper()
	at := w.now
	if ok, err := w.Until(time.Minute, func() bool { return w.check.lastAck > at }); err != nil || !ok || w.serving() != n || n.vol.pg.major != major {
		t.Fatalf("seed %d: %s does not serve the data of %d: %v\n%s", w.opt.Seed, n.name, major, err, w.Tail())
	}
}

// TestOnlyUpgradedDataLeft: the only standby is lost when pg_upgrade has used up the primary's old data. With a witness
// pgquorum failover continues, and without one pgquorum recover, also after a restart (PROTOCOL 20.10).
func TestOnlyUpgradedDataLeft(t *testing.T) {
	ran := map[uint64]bool{}
	for seed := range uint64(16) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 2, Witnesses: int(seed % 2), Clients: 3})
		p := upgradeUntil(t, w, func(p *node) bool { return p.vol.alternate != nil })
		if p == nil {
			continue
		}
		ran[seed%4] = true
		for _, n := range w.nodes {
			if n != p && !n.witness {
				n.wipe()
			}
		}
		if seed%4 > 1 {
			p.kill()
			p.start()
		}
		w.mustRun(t, 15*time.Second)
		ask, confirm := cluster.Request{Op: cluster.OpFailover}, cluster.Request{Op: cluster.OpFailover, MayLose: true}
		electedLost := w.check.newest.Primary() != p.vol.inc // its death was noticed too late
		if electedLost {
			w.nodes[2].wipe()
			w.mustRun(t, 15*time.Second)
		}
		if seed%2 == 0 || electedLost {
			ask, confirm = cluster.Request{Op: cluster.OpRecover}, cluster.Request{Op: cluster.OpRecover, Old: w.check.newest.ClusterID}
		}
		if a := runRequest(t, w, p, ask); !strings.Contains(a.Msg, "upgraded") || w.serving() != nil {
			t.Fatalf("seed %d: unconfirmed: %+v\n%s", w.opt.Seed, a, w.Tail())
		}
		if a := runRequest(t, w, p, confirm); !a.OK {
			t.Fatalf("seed %d: the answer is %+v\n%s", w.opt.Seed, a, w.Tail())
		}
		w.mustServe(t, p, newMajor)
		w.startAll()
		healthy(t, w, time.Minute)
	}
	if len(ran) != 4 {
		t.Errorf("only these cases have run: %v", ran)
	}
}

// TestOnlyRollbackDataLeft: both nodes with the upgraded data are lost before the third has cloned it. pgquorum recover
// continues with the old data.
func TestOnlyRollbackDataLeft(t *testing.T) {
	ran := 0
	for seed := range uint64(8) {
		w := newWorld(t, Options{Seed: seed + 1, Data: 3, Clients: 3})
		var keeper *node
		if upgradeUntil(t, w, func(*node) bool {
			for _, n := range w.nodes {
				if w.check.newest.KeepsRollbackData(n.vol.inc) && w.serving() != nil {
					keeper = n
				}
			}
			return keeper != nil
		}) == nil {
			continue
		}
		ran++
		for _, n := range w.nodes {
			if n != keeper {
				n.wipe()
			}
		}
		w.mustRun(t, 15*time.Second)
		if a := runRequest(t, w, keeper, cluster.Request{Op: cluster.OpRecover}); !a.OK || !strings.Contains(a.Msg, "from before the upgrade") {
			t.Fatalf("seed %d: unconfirmed: %+v\n%s", w.opt.Seed, a, w.Tail())
		}
		w.mayLose = true
		if a := runRequest(t, w, keeper, cluster.Request{Op: cluster.OpRecover, Old: w.check.newest.ClusterID}); !a.OK {
			t.Fatalf("seed %d: the answer is %+v\n%s", w.opt.Seed, a, w.Tail())
		}
		w.mustServe(t, keeper, oldMajor)
		w.startAll()
		healthy(t, w, time.Minute)
	}
	if ran == 0 {
		t.Error("no upgrade has succeeded")
	}
}
