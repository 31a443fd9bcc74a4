// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// Postgres' configuration is a part of the replicated state, since physical replication does not carry it. This file
// drives both directions: a new version of the cluster's goes into this node's files, and an edit of those on the primary
// is proposed as the next version. pgctl does the work on the files.

// configInterval is how often the configuration files are looked at, and a proposal is repeated. At rest it is
// two slow beats.
const configInterval = 250 * time.Millisecond

// passOnConfig gives Postgres the cluster's configuration. At each start, or boot, a node registers itself in raft's
// log. Entries before that are replayed history, which must not reach the files.
func (n *node) passOnConfig(s *cluster.State) {
	if n.persisted.registered && n.pg.SetClusterConfig(confsync.ClusterFor(s, n.opt.Agent.Self)) {
		n.wakeConfig()
	}
}

func (n *node) wakeConfig() {
	select {
	case n.configChanged <- struct{}{}:
	default:
	}
}

// replicateConfig keeps the configuration files in step with the cluster (PROTOCOL 21). It also tells the agent the time
// of day while a switchover is scheduled.
func (n *node) replicateConfig(ctx context.Context, ticks <-chan struct{}) {
	var last *cluster.ConfigStatus
	for due := Now(); ; {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
			if Now() < due {
				continue
			}
		case <-n.configChanged:
		}
		// Half a beat, the time between ticks, keeps a tick from just missing it. A node that runs late looks less
		// often.
		due = Now() + configInterval - agent.Beat/2 + n.currentDoubt()/4
		s := n.fsm.State()
		if s == nil {
			continue
		}
		if s.Scheduled != nil {
			n.loop.Post(agent.WallClock{UnixMS: time.Now().UnixMilli()})
		}
		status, proposal := n.pg.SyncConfig(ctx)
		// A proposal is an edit of this node's files. It must build on the current version, and all members must
		// support it.
		if s = n.fsm.State(); proposal != nil && proposal.From == s.Config().Version && s.Level >= cluster.LevelConfig {
			n.shell.Propose(cluster.Command{ChangeConfig: proposal})
		}
		if status == nil || !status.Failing {
			n.fresh.config.reset() // the check has worked, so it is not reported as stale
		}
		if status != last {
			n.loop.Post(agent.ConfigSeen{Status: status})
		}
		last = status
	}
}
