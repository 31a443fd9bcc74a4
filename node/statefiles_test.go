// SPDX-License-Identifier: Apache-2.0

package node

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/raft/fsm"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// TestPromiseOnlyGrows: what a node promised survives a restart, and is never lowered.
func TestPromiseOnlyGrows(t *testing.T) {
	dir := t.TempDir()
	for _, step := range []struct{ epoch, promise cluster.Epoch }{{0, 0}, {2, 2}, {1, 2}, {5, 5}} {
		s, err := openStateFiles(dir, "kernel")
		if err != nil {
			t.Fatal(err)
		}
		if err := s.savePromise(step.epoch); err != nil {
			t.Fatal(err)
		}
		again, err := openStateFiles(dir, "kernel")
		if err != nil {
			t.Fatal(err)
		}
		if s.promise != step.promise || again.promise != step.promise {
			t.Errorf("after %+v: promise %d in memory, %d on disk", step, s.promise, again.promise)
		}
	}
}

// TestRolledBackIsKept: from the start after raft has noticed it, the others refuse the volume. A cluster that begins
// with it counts its boots again.
func TestRolledBackIsKept(t *testing.T) {
	dir, boots := t.TempDir(), []cluster.Boot{{Number: 3, ID: 30}}
	start := func() *node {
		t.Helper()
		s, err := openStateFiles(dir, "kernel")
		n := &node{files: s, opt: Options{Agent: agent.Options{Boots: boots}, Postgres: pgctl.Options{StateDir: dir}}}
		if err := errors.Join(err, n.applyForcedRecovery(), n.hideBootsIfRolledBack()); err != nil {
			t.Fatal(err)
		}
		return n
	}
	n := start()
	if n.opt.Agent.Boots == nil {
		t.Error("a volume that is in order has no boots")
	}
	if err := n.files.saveRolledBack(); err != nil {
		t.Fatal(err)
	}
	if n = start(); (&cluster.Member{Boot: boots[0]}).MayLink(n.opt.Agent.Boots) {
		t.Error("the others accept it")
	}
	if err := n.files.saveRecovery(genesisFile{ClusterID: "new", State: (&cluster.State{Level: 1, Phase: cluster.PhaseElecting}).Encode()}); err != nil {
		t.Fatal(err)
	}
	if start().opt.Agent.Boots == nil {
		t.Error("a recovered cluster begins without boots")
	}
}

// TestFloor: the floor can be reset, and its file and the promise's exist before the disk is full (PROTOCOL 12.11.f).
func TestFloor(t *testing.T) {
	dir := t.TempDir()
	for _, floor := range []cluster.Position{{}, {Timeline: 3, LSN: 500}, {}} {
		s, err := openStateFiles(dir, "kernel")
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"promise", "floor.json"} {
			if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
				t.Error(err)
			}
		}
		if err := s.saveFloor(floor); err != nil {
			t.Fatal(err)
		}
		if s, err = openStateFiles(dir, "kernel"); err != nil || s.floor != floor {
			t.Errorf("floor %v, want %v (%v)", s.floor, floor, err)
		}
	}
}

// TestOutdatedProgram: a program that is too old for the cluster exits wherever it learns of that, before it applies
// anything that it does not know: from the volume, from the log or a snapshot, from a peer (PROTOCOL 2.5.c).
func TestOutdatedProgram(t *testing.T) {
	old := cluster.Program{Level: cluster.Level, Version: "old"}
	opt := Options{
		Agent: agent.Options{Name: "a", Self: 1, Program: old}, Postgres: pgctl.Options{StateDir: t.TempDir()},
		Registered: func() error { return nil },
	}
	start := func() *node {
		n := &node{opt: opt, log: slog.New(slog.DiscardHandler), fatal: make(chan error, 1), pg: &fakePG{}}
		id := ""
		n.clusterID.Store(&id)
		n.shell = &shell{n: n}
		n.fsm.Program, n.fsm.Changed = old, func(fsm.Change) error { return nil }
		var err error
		if n.files, err = openStateFiles(opt.Postgres.StateDir, "kernel"); err != nil {
			t.Fatal(err)
		}
		return n
	}
	outdated := func(what string, err error) {
		t.Helper()
		var e *cluster.OutdatedError
		if !errors.As(err, &e) || e.Runs.Version != "old" || e.Needs != (cluster.Program{Level: cluster.Level + 1, Version: "new"}) {
			t.Errorf("%s: %v", what, err)
		}
	}
	state := func(p cluster.Program) []byte {
		s := cluster.State{Level: p.Level, Seed: "s", Members: []cluster.Member{{Inc: 2, Name: "b", Program: p}}}
		return s.Encode()
	}
	newer := cluster.Program{Level: cluster.Level + 1, Version: "new"}

	n := start()
	if err := n.fsm.Restore(1, state(old)); err != nil {
		t.Fatal(err)
	}
	n.fsm.Changed = func(fsm.Change) error { t.Error("it acts on the newer state"); return nil }
	outdated("log", n.fsm.Restore(2, state(newer)))
	if n.fsm.State().Level != cluster.Level {
		t.Error("it continued with the newer state")
	}
	outdated("peer", n.acceptLink(transport.Hello{Name: "b", Node: 2, Program: newer, Needs: newer}))
	outdated("peer, to the node", <-n.fatal)
	if err := n.acceptLink(transport.Hello{Name: "c", Node: 3, Level: cluster.Level - 1}); err == nil || len(n.fatal) != 0 {
		t.Errorf("an older peer: %v", err)
	}

	if err := start().files.saveNeeds(old); err != nil || start().loadStateFiles() != nil {
		t.Errorf("the same program does not start again: %v", err)
	}
	if err := start().files.saveNeeds(newer); err != nil {
		t.Fatal(err)
	}
	outdated("volume", start().loadStateFiles())
}
