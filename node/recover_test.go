// SPDX-License-Identifier: Apache-2.0

package node

import (
	"errors"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// TestRecoveredPeer: a node becomes inactive when a peer was recovered without it, unless its own cluster has worked since. It
// persists that, because a restart leaves it without a raft leader for a moment (PROTOCOL 9.10).
func TestRecoveredPeer(t *testing.T) {
	dir, ours := t.TempDir(), "ours"
	start := func() *node {
		s, err := openStateFiles(dir, "kernel")
		if err != nil {
			t.Fatal(err)
		}
		n := &node{files: s, fatal: make(chan error, 1)}
		n.clusterID.Store(&ours)
		return n
	}
	theirs := transport.Hello{Name: "b", Cluster: "theirs", Former: []string{ours}}
	for _, led := range []bool{true, false} {
		n := start()
		n.hasLeader.Store(led)
		if err := n.acceptLink(theirs); err == nil || len(n.fatal) != 0 {
			t.Errorf("led %v: it takes the link, or ends: %v", led, err)
		}
	}
	again := transport.Hello{Name: "b", Cluster: "recovered once more", Former: []string{ours, "theirs"}}
	if err := start().acceptLink(again); err == nil {
		t.Error("it takes the link")
	}
	if why, err := start().files.exclusionReason(false); why != "" || err != nil {
		t.Errorf("it does not start again: %s, %v", why, err)
	}

	for _, member := range []bool{false, true} { // a new volume that had only begun to join forgets the old cluster
		n := start()
		err := n.files.saveGenesis(genesisFile{ClusterID: ours})
		if member {
			err = errors.Join(err, n.files.saveNeeds(cluster.Program{Level: 1}))
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := n.acceptLink(transport.Hello{Name: "c", Cluster: "another", Former: []string{ours}}); err == nil || len(n.fatal) != 1 {
			t.Errorf("without a leader: it does not end: %v", err)
		}
		why, err := start().files.exclusionReason(false)
		if _, gone := n.files.genesis(); (why != "") != member || (gone == nil) != member || err != nil {
			t.Errorf("it was a member: %t; it is inactive: %q, %v; its genesis: %v", member, why, err, gone)
		}
	}
}

// TestRecoveryDropsTheFloor: the survivor may be a recent clone. Below its floor it would never be elected
// (PROTOCOL 9.10).
func TestRecoveryDropsTheFloor(t *testing.T) {
	n := &node{}
	n.opt.Postgres.StateDir = t.TempDir()
	open := func() *stateFiles {
		s, err := openStateFiles(n.opt.Postgres.StateDir, "kernel")
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	old, electing := open(), cluster.State{Level: 1, Phase: cluster.PhaseElecting}
	if err := errors.Join(old.saveFloor(cluster.Position{Timeline: 3, LSN: 100}), old.write(recoveryFile, genesisFile{State: electing.Encode()})); err != nil {
		t.Fatal(err)
	}
	n.files = open()
	if err := n.applyForcedRecovery(); err != nil {
		t.Fatal(err)
	}
	if now, later := n.files.floor, open().floor; now.LSN != 0 || later.LSN != 0 {
		t.Errorf("the floor is %s, and after a restart %s", now, later)
	}
}

// TestWaitForExecs: PID 1 does not exit while the command that requested the recovery runs.
func TestWaitForExecs(t *testing.T) {
	polls := 0
	waitForExecs(func() ([]procfs.Process, error) {
		all := []procfs.Process{{PID: 1}, {PID: 9, Parent: 1}}
		if polls++; polls == 1 {
			all = append(all, procfs.Process{PID: 70})
		}
		return all, nil
	})
	if polls != 2 {
		t.Errorf("it looked %d times", polls)
	}
}
