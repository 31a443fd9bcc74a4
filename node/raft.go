// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// This file connects the embedded raft to its log on the volume, to the network, and to the agent: the state machine
// that decides what the node does. A node's raft id is its incarnation, a random number that belongs to its volume.

func (n *node) raftDir() string { return filepath.Join(n.opt.Postgres.StateDir, "raft") }

// startRaft opens raft's log, creates the agent's loop, and starts raft. The loop comes first, because raft's callbacks
// post to it.
func (n *node) startRaft() error {
	o := n.opt
	w, err := raft.OpenWAL(raft.WALOptions{Dir: n.raftDir(), ID: uint64(o.Agent.Self), Logger: n.log})
	if err != nil {
		return err
	}
	if err := n.fsm.ReadLog(w); err != nil {
		return err
	}
	if n.ticker, err = newSharedTicker(&n.pulse); err != nil {
		return err
	}
	var ticks <-chan struct{}
	if o.Config.Heartbeat == agent.Beat { // one wake-up then serves both raft and the agent
		ticks = n.ticker.subscribe()
	}
	n.loop = agent.NewLoop(agent.LoopOptions{
		// The beat is the agent's tick, which Paced slows down on an idle node. The shell carries out its actions.
		Machine: n.machineOptions(), Shell: n.shell, Clock: Now, Beat: n.ticker.subscribe(), Paced: n.setPace,
		Log: n.log, Decided: n.counters.Decision, BackupAdvanced: n.backupAdvanced,
		Scrub: func(o agent.ScrubOrder) { n.server.pages.Order(o) },
	})
	n.raft, err = raft.Start(raft.NodeOptions{
		Core: raft.Options{
			ID: uint64(o.Agent.Self), Store: w, FSM: &n.fsm, Logger: n.log,
			ElectionTicks: max(4, int(o.Config.ElectionTimeout/o.Config.Heartbeat)), HeartbeatTicks: 1,
		},
		Tick: o.Config.Heartbeat, Ticks: ticks, Sender: &raftSender{n},
		OnRole: func(r raft.RoleChanged) {
			n.hasLeader.Store(r.Leader != 0)
			n.isLeader.Store(r.Self == raft.Leader)
			n.mount.leaderChanged()
			n.loop.Post(agent.RaftChanged{Term: r.Term, Leader: cluster.Incarnation(r.Leader)})
		},
	})
	return err
}

// raftSender sends raft's messages.
type raftSender struct{ n *node }

// Send hands a raft message to the network.
func (s *raftSender) Send(to uint64, m *raftpb.Message) bool {
	b, err := raft.Encode(*s.n.clusterID.Load(), m)
	if err != nil {
		s.n.log.Error("encode raft message", "err", err)
		return false
	}
	return s.n.tr.Load().Send(cluster.Incarnation(to), transport.KindRaft, b)
}

// watchRaftFailure returns when raft fails. A volume that lacks entries which it had acknowledged was rolled back to an
// older copy. It is marked, so that peers reject it at the next start.
func (n *node) watchRaftFailure(ctx context.Context) error {
	select {
	case err := <-n.raft.Fatal():
		if errors.Is(err, raft.ErrRolledBack) {
			err = errors.Join(fmt.Errorf("%w. Move this volume aside: the node then copies the data", err), n.files.saveRolledBack())
		}
		return err
	case <-ctx.Done():
		return nil
	}
}
