// SPDX-License-Identifier: Apache-2.0

package node

import (
	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft/fsm"
)

// Each change of the replicated state passes through this file on its way from raft to the agent. Some facts must be
// known at the next start before raft runs, so they are copied to files of their own:
//
//   - The level is the version of the rules by which raft's entries are applied. An older program must not apply them.
//   - A boot is one start of PID 1, which the node registers in the replicated state. The volume lists its boots since
//     the last registered one, by which peers recognize a copied or rolled-back volume.
//   - A demotion is the last entry of a cluster, which becomes a standby cluster or a single server.

// persistedState is what the volume records about the replicated state.
type persistedState struct {
	registered bool // its list of boots begins with this one
	level      int  // the highest that persistLevel has tried to record
}

// stateChanged acts on a new state of the cluster. It runs on raft's goroutine.
func (n *node) stateChanged(c fsm.Change) error {
	if err := n.applyCredentials(c); err != nil { // before the agent sees the state and starts Postgres
		return err
	}
	// Entries before this boot's registration are replayed history.
	if c.Command != nil && c.Command.BeginElection != nil && c.State != c.Old && n.persisted.registered {
		n.counters.Election(c.State.ReportedCause(c.Command.BeginElection.Epoch, c.Command.BeginElection.Cause))
	}
	n.persistRegistration(c.State)
	n.persistLevel(c.State)
	n.passOnConfig(c.State)
	if c.State.Demoted != nil {
		if err := n.demotion.record(leaving{n}.endOf(c.State), encodeStore(&n.fsm.Store)); err != nil {
			return err
		}
	}
	n.loop.Post(agent.Applied{Index: c.Index, State: c.State, Events: c.Events})
	if c.Command == nil || c.Command.Register != nil {
		n.tr.Load().PeersChanged()
		n.tr.Load().Recheck() // closes the links of removed members and superseded boots
	}
	return nil
}

// persistLevel records on the volume which version it needs from now on, so that an older one exits before it changes
// anything. Without the record it exits at the entry that raised the level.
func (n *node) persistLevel(s *cluster.State) {
	if s.Level <= n.persisted.level {
		return
	}
	n.persisted.level = s.Level
	if err := n.files.saveNeeds(cluster.Program{Level: s.Level, Version: n.opt.Agent.Program.Version}); err != nil {
		n.log.Warn("could not record the cluster level", "err", err)
	}
}

// persistRegistration truncates the list of boots once this one is registered. If that fails, the list is longer than
// necessary but still correct.
func (n *node) persistRegistration(s *cluster.State) {
	if me := s.Member(n.opt.Agent.Self); n.persisted.registered || me == nil || me.Boot != n.opt.Agent.Boot {
		return
	}
	n.persisted.registered = true
	if err := n.opt.Registered(); err != nil {
		n.log.Warn("could not write the list of boots", "err", err)
	}
}
