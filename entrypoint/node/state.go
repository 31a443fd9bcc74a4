// SPDX-License-Identifier: Apache-2.0

package node

import (
	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft/fsm"
)

// persistedState is what the volume knows of the replicated state.
type persistedState struct {
	registered bool // its list of boots begins with this one
	level      int
}

// stateChanged acts on a new state of the cluster. It runs on raft's goroutine.
func (n *node) stateChanged(c fsm.Change) error {
	if c.Old == nil { // before the agent hears of it, and starts Postgres
		credentials, err := n.credentials(c.State)
		if err != nil {
			return err
		}
		n.pg.auth.SetCredentials(n.withFormat1Passwords(c.State, credentials))
	}
	// What comes before this boot is registered happened before it.
	if c.Command != nil && c.Command.BeginElection != nil && c.State != c.Old && n.persisted.registered {
		n.counters.Election(c.Command.BeginElection.Cause)
	}
	n.persistRegistration(c.State)
	n.persistLevel(c.State)
	n.loop.Post(agent.Applied{Index: c.Index, State: c.State, Events: c.Events})
	if c.Command == nil || c.Command.Register != nil {
		n.tr.Load().PeersChanged()
		n.tr.Load().Recheck() // ends the links of members that were removed, and of boots that are over
	}
	return nil
}

// persistLevel notes on the volume which program it needs from now on, so that an older one ends before it touches anything.
// Without the note it ends when it comes to the entry that raised the level.
func (n *node) persistLevel(s *cluster.State) {
	if s.Level <= n.persisted.level {
		return
	}
	n.persisted.level = s.Level
	if err := n.files.saveNeeds(cluster.Program{Level: s.Level, Version: n.opt.Agent.Program.Version}); err != nil {
		n.log.Warn("level not written", "err", err)
	}
}

// persistRegistration makes the volume's list of boots begin with this one once it is registered. If that fails, the list is
// longer than it need be, and still true.
func (n *node) persistRegistration(s *cluster.State) {
	if me := s.Member(n.opt.Agent.Self); n.persisted.registered || me == nil || me.Boot != n.opt.Agent.Boot {
		return
	}
	n.persisted.registered = true
	if err := n.opt.Registered(); err != nil {
		n.log.Warn("list of boots not written", "err", err)
	}
}
