// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// stoppedWorld returns a cluster that has served for a while, and whose nodes have all been killed, and its last primary.
func stoppedWorld(t *testing.T, opt Options) (*World, *node) {
	t.Helper()
	opt.Clients = 2
	w := newWorld(t, opt)
	w.startAll()
	healthy(t, w, time.Minute)
	w.mustRun(t, 12*time.Second)
	primary := w.serving()
	for _, n := range w.nodes {
		n.kill()
	}
	return w, primary
}

// cutWAL leaves the first half of the WAL, as an older copy of the directory has it. It looks cleanly shut down.
func (d *dataDir) cutWAL() {
	d.recs = slices.Clone(d.recs[:len(d.recs)/2])
	d.flushed, d.crashed, d.tampered = len(d.recs), false, true
}

func hasWALWarning(n *node) bool {
	found := n.life.m.Status().Problems.With("wal_discontinued")
	return len(found) == 1 && found[0].Severity == cluster.SeverityWarning
}

// TestOlderDirectoryOnPrimary: it must not resume its epoch. The checker sees any lost commit.
func TestOlderDirectoryOnPrimary(t *testing.T) {
	for seed := range uint64(4) {
		w, old := stoppedWorld(t, Options{Seed: seed + 1, Data: 3})
		old.vol.pg.cutWAL()
		ran := false
		w.startAll()
		_, err := w.Until(time.Minute, func() bool {
			ran = ran || old.vol.pg.tampered && old.life != nil && old.life.pg != nil
			return w.Healthy() == ""
		})
		if err != nil || ran || w.Healthy() != "" || old.vol.pg.tampered {
			t.Fatalf("seed %d: Postgres ran on the older data: %t; %v %s\n%s", w.opt.Seed, ran, err, w.Healthy(), w.Tail())
		}
	}
}

// TestNoSoundCopy: if every data node was reset, one serves without an operator, and its epoch may lack commits.
func TestNoSoundCopy(t *testing.T) {
	for _, opt := range []Options{{Data: 1}, {Data: 3}, {Data: 2, Witnesses: 1}, {Data: 3, Mode: cluster.ModeAsync}} {
		opt.Seed = 1
		w, _ := stoppedWorld(t, opt)
		for _, n := range w.nodes[:opt.Data] {
			n.vol.pg.resetWAL(w, 20)
		}
		w.mayLose = true
		w.startAll()
		healthy(t, w, time.Minute)
		if !w.check.newest.Epoch().Lossy || !hasWALWarning(w.serving()) {
			t.Fatalf("%+v: it claims to have lost nothing\n%s", opt, w.Tail())
		}
	}
}

// TestResetBesideAbsentCopy: while a node that may be sound is away, reset data serves only on an operator's command.
func TestResetBesideAbsentCopy(t *testing.T) {
	w, _ := stoppedWorld(t, Options{Seed: 1, Data: 3})
	for _, n := range w.nodes[:2] {
		n.vol.pg.resetWAL(w, 20)
		n.start()
	}
	at := w.nodes[0]
	if w.commitsWithin(t, 30*time.Second) {
		t.Fatalf("it serves\n%s", w.Tail())
	}
	if got := at.life.m.View().QuorumCommand(); got != "pgquorum failover" {
		t.Fatalf("the status advises %q", got)
	}
	a := runRequest(t, w, at, cluster.Request{Op: cluster.OpFailover})
	if a.OK || !strings.Contains(a.Msg, "its WAL was reset") || !strings.Contains(a.Msg, "--may-lose-commits") {
		t.Fatalf("the answer is %+v", a)
	}
	w.mayLose = true
	a = runRequest(t, w, at, cluster.Request{Op: cluster.OpFailover, MayLose: true})
	if !a.OK || !w.commitsWithin(t, time.Minute) {
		t.Fatalf("the answer is %+v\n%s", a, w.Tail())
	}
}

// TestRecoverResetSurvivor: reset data that is all there is can begin a new cluster.
func TestRecoverResetSurvivor(t *testing.T) {
	w, survivor := stoppedWorld(t, Options{Seed: 1, Data: 3})
	survivor.vol.pg.resetWAL(w, 20)
	survivor.start()
	w.mustRun(t, 5*time.Second)
	a := runRequest(t, w, survivor, cluster.Request{Op: cluster.OpRecover})
	if !strings.Contains(a.Msg, "it may lack any commit") {
		t.Fatalf("the dry run says %+v", a)
	}
	w.mayLose = true
	a = runRequest(t, w, survivor, cluster.Request{Op: cluster.OpRecover, Old: w.check.newest.ClusterID})
	if !a.OK || !w.commitsWithin(t, time.Minute) || !hasWALWarning(survivor) {
		t.Fatalf("the answer is %+v\n%s", a, w.Tail())
	}
}
