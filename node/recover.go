// SPDX-License-Identifier: Apache-2.0

package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgformat/wal"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// When a majority of the nodes is lost for good, raft can decide nothing. `pgquorum recover` then has one survivor
// found a cluster with another id, from its own data (PROTOCOL 9.10):
//
//  1. The survivor writes the genesis, the first replicated state of that cluster, to recoveryFile, and exits.
//  2. At its next start it sets the old raft state aside and installs the genesis. The file is deleted last, so an
//     interrupted start repeats this step.
//  3. An old node that comes back learns of this from the survivor's greeting, and takes no further part, unless its
//     own cluster has a leader.

const recoveryFile = "recovery.json"

// errRecover stops a node so that its next start begins a new cluster.
var errRecover = errors.New("at its next start this container continues alone, as a new cluster")

// Recover writes the genesis for the next start, answers the operator, and then makes PID 1 exit. The shell carries out
// the decisions of the node's state machine, which has computed st.
func (s *shell) Recover(st *cluster.State, r cluster.Response) {
	go func() {
		g := genesisFile{ClusterID: st.ClusterID, State: st.Encode()}
		if st.Level >= cluster.LevelStore { // the cluster has a key-value store, which is carried over
			g.Store = s.n.fsm.Store.Recovered()
		}
		err := s.n.files.saveRecovery(g)
		if err != nil {
			r.OK, r.Outcome, r.Msg = false, cluster.OutcomeFailed, err.Error()
		}
		s.Answer(r)
		if err == nil {
			s.Fatal(errRecover)
		}
	}()
}

// execWaitTimeout is enough for a command that has its answer to exit. It bounds the wait for an open shell.
const execWaitTimeout = 2 * time.Second

// waitForExecs waits for `docker exec` commands, which have no parent in the container. The exit of PID 1 would kill
// them, and a successful request would seem to have failed.
func waitForExecs(list func() ([]procfs.Process, error)) {
	for end := Now() + execWaitTimeout; Now() < end; time.Sleep(10 * time.Millisecond) {
		all, err := list()
		if err == nil && !slices.ContainsFunc(all, func(p procfs.Process) bool { return p.Parent == 0 && p.PID != 1 }) {
			return
		}
	}
}

// applyForcedRecovery makes this volume the first of a new cluster after `pgquorum recover` (PROTOCOL 9.10). The old
// raft state is kept.
func (n *node) applyForcedRecovery() error {
	var g genesisFile
	err := n.files.read(recoveryFile, &g)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil {
		g, err = n.branchIfShutDown(g)
	}
	if err == nil && raft.Exists(n.raftDir()) {
		err = durable.Rename(n.raftDir(), n.raftDir()+".before-"+g.ClusterID)
	}
	// The floor is the WAL position that a rewound or cloned node must regain before it counts in an election. No peer
	// is left to supply that WAL.
	if err == nil {
		n.files.floor = cluster.Position{}
		err = n.files.saveFloor(n.files.floor)
	}
	if err == nil {
		err = n.files.saveGenesis(g) // bootstrap creates the raft state for it
	}
	if err != nil {
		return fmt.Errorf("recover the cluster: %w", err)
	}
	// rolledBackFile would make peers reject this volume as an outdated copy.
	return durable.Remove(filepath.Join(n.opt.Postgres.StateDir, rolledBackFile), filepath.Join(n.opt.Postgres.StateDir, recoveryFile))
}

// branchIfShutDown spares a primary that was shut down cleanly the election, whose winner starts as a standby and so loses the
// rows of its unlogged tables. It returns the genesis to install. That is stored before the data changes, so that an interrupted
// start goes on with the same timeline.
func (n *node) branchIfShutDown(g genesisFile) (genesisFile, error) {
	dir := n.opt.Postgres.DataDir
	st, err := cluster.DecodeState(g.State)
	if err != nil {
		return g, err
	}
	if st.Phase == cluster.PhaseElecting {
		at, isShutDown := wal.BranchPoint(dir)
		if !isShutDown || st.Election.Cause != cluster.CauseRecovery { // with another cause, other data wins
			return g, nil
		}
		_, extent, err := wal.ReadExtent(dir)
		if err != nil || extent.System != st.System || n.files.mark.check(extent) != walmark.None {
			return g, err
		}
		seen, err := wal.HighestTimelineSeen(filepath.Join(dir, "pg_wal"))
		if err != nil {
			return g, err
		}
		if st, err = st.PromoteSurvivor(at, seen); err != nil {
			return g, err
		}
		g.State = st.Encode()
		if err := n.files.saveRecovery(g); err != nil {
			return g, err
		}
	}
	return g, wal.Branch(dir, st.Epoch().Timeline)
}

// handleRecoveredPeer excludes this node permanently, because the peer was recovered as a new cluster without it
// (PROTOCOL 9.10). If this node's cluster has had a raft leader since, the recovery was a mistake: the node keeps
// running, even while a restart leaves it without a leader, and both sides report the conflict.
func (n *node) handleRecoveredPeer(h transport.Hello) error {
	if n.hasLeader.Load() {
		if err := n.files.saveCoexisting(h.Cluster); err != nil {
			return err
		}
	}
	if n.files.coexistsWith(append(h.Former, h.Cluster)...) {
		return &transport.MismatchError{Mismatch: cluster.OtherCluster, Why: fmt.Sprintf(
			"an operator recovered %s without this node, which is part of a working cluster: move the volumes of one side aside", h.Name)}
	}
	err := n.files.saveExclusion(exclusionFile{Node: h.Name, Cluster: h.Cluster})
	if err == nil {
		err = fmt.Errorf("the cluster of %s continues without this node", h.Name)
	}
	n.fail(err)
	return err
}
