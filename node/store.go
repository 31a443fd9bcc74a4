// SPDX-License-Identifier: Apache-2.0

package node

import (
	"github.com/pgquorum/pgquorum/cluster"
	keys "github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/node/operator"
)

// startStoreService sets up the key-value store. Its requests bypass the agent, which must stay free to renew leases.
func (n *node) startStoreService() {
	n.kv = keys.NewService(&n.fsm.Store, n.opt.Agent.Boot.ID)
	n.fsm.Stored = n.kv.Applied
	n.kv.Leads = n.isLeader.Load
	n.kv.Propose = func(c cluster.StoreCommand) error { return n.raft.Propose(cluster.Command{Store: &c}.Encode()) }
	n.kv.Closed = func() string {
		switch s := n.fsm.State(); {
		case n.standby.Load() != nil, s != nil && s.Demoted != nil:
			return "a standby cluster has the store only after pgquorum promote"
		case n.links.loop() == nil || s == nil:
			return operator.ErrNotFormed.Error()
		case s.Level < cluster.LevelStore:
			return s.RequireLevel(cluster.LevelStore).Error()
		case !n.hasLeader.Load():
			return "no majority of the nodes is reachable"
		}
		return ""
	}
}
