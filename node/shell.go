// SPDX-License-Identifier: Apache-2.0

package node

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// The agent is the state machine that decides what a node does. It performs no I/O, and returns actions instead. The
// shell carries them out with the real network, raft and disk. Most methods run on the agent's loop, which also renews
// the primary's lease, so they must return quickly.

// shell executes the agent's actions. Those that need Postgres start in tasks.go.
type shell struct {
	n *node

	status  *cluster.Status // the last one that was sent
	encoded []byte          // the envelope of that status
	procs   procLimiter
}

func newShell(n *node) *shell {
	return &shell{n: n, procs: newProcLimiter()}
}

// Send sends an envelope to a peer. Only the agent's loop calls it.
func (s *shell) Send(to cluster.Incarnation, env cluster.Envelope, later bool) {
	if env.Leaving != nil { // a planned stop begins: new clients go elsewhere
		go s.n.gatewayProc.Close()
	}
	env.ClusterID, env.From, env.Boot = *s.n.clusterID.Load(), s.n.opt.Agent.Self, s.n.opt.Agent.Boot
	b := s.encoded
	if env.Status == nil || env.Status != s.status { // the same status goes to every peer, and is encoded once
		if env.Status != nil {
			env.Status.RaftMatch = s.n.fsm.Applied() // the agent does not see the key-value store's entries
			env.Status.SentMS, env.Status.AheadMS = time.Now().UnixMilli(), s.n.links.clocks.ahead(Now())
		}
		b = env.Encode()
	}
	if env.Status != nil {
		s.status, s.encoded = env.Status, b
	}
	tr := s.n.tr.Load()
	if later {
		tr.SendLater(to, b)
		return
	}
	tr.Send(to, transport.KindAgent, b)
}

// Calm is called with whether the node is idle.
func (s *shell) Calm(yes bool) { s.procs.setIdle(yes) }

// Service notifies gateways of a change. They fetch the current value themselves, so they never get a stale one.
func (s *shell) Service(view.Service) { s.n.gateways.Changed() }

// Propose proposes a command to raft. The agent repeats a lost proposal.
func (s *shell) Propose(c cluster.Command) {
	c.At = time.Now().UnixMilli()
	if err := s.n.raft.Propose(c.Encode()); err != nil {
		s.n.log.Debug("proposal dropped", "err", err)
	}
}

// ProposeConf proposes a membership change.
func (s *shell) ProposeConf(c cluster.MemberChange) {
	kind := raft.AddLearner
	switch c.Kind {
	case cluster.AddLearner:
	case cluster.AddVoter:
		kind = raft.AddVoter
	case cluster.Remove:
		kind = raft.Remove
	}
	change := raft.ConfChange{Type: kind, ID: uint64(c.Member.Inc), Context: c.Encode()}
	if err := s.n.raft.ProposeConf(change); err != nil {
		s.n.log.Debug("proposal dropped", "err", err)
	}
}

// Transfer transfers the raft leadership.
func (s *shell) Transfer(to cluster.Incarnation) { _ = s.n.raft.TransferLeader(uint64(to)) }

// ForgetLeader tells raft that its leader is dead.
func (s *shell) ForgetLeader(campaign bool) {
	_ = s.n.raft.ForgetLeader()
	if campaign {
		_ = s.n.raft.Campaign()
	}
}

// SavePromise stores this node's promise to help no primary of an epoch before e.
func (s *shell) SavePromise(e cluster.Epoch) error { return s.n.files.savePromise(e) }

// Answer delivers the response to a waiting request.
func (s *shell) Answer(r cluster.Response) { s.n.operator.Answer(r) }

// Fatal makes PID 1 exit at once (PROTOCOL 4.9).
func (s *shell) Fatal(err error) { s.n.fail(err) }
