// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// shell carries out the agent's actions. Those that need Postgres are in worker.go.
type shell struct {
	n *node

	mu       sync.Mutex
	requests map[uint64]chan cluster.Response
	lastID   uint64 // begins at the random id of this boot: an answer to an order of an earlier boot must end none of this one

	comparePasswordDue atomic.Bool // clients were admitted since the last comparison

	status  *cluster.Status // the last one that was sent
	encoded []byte
	procs   procLimiter
}

func newShell(n *node) *shell {
	return &shell{n: n, requests: map[uint64]chan cluster.Response{}, lastID: n.opt.Agent.Boot.ID, procs: newProcLimiter()}
}

// Send gives an envelope to a peer. It is called by the loop alone.
func (s *shell) Send(to cluster.Incarnation, env cluster.Envelope, later bool) {
	if env.Leaving != nil { // a planned stop begins: new clients go elsewhere
		go s.n.gatewayProc.Close()
	}
	env.ClusterID, env.From, env.Boot = *s.n.clusterID.Load(), s.n.opt.Agent.Self, s.n.opt.Agent.Boot
	b := s.encoded
	if env.Status == nil || env.Status != s.status { // the same status goes to every peer, and is encoded once
		if env.Status != nil {
			env.Status.RaftMatch = s.n.fsm.Applied() // the agent does not hear of entries for the store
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

// Calm is told whether the node is at rest.
func (s *shell) Calm(yes bool) { s.procs.setIdle(yes) }

// Service is told what this node does for clients. Gateways look themselves, so that they never hear what was true before.
func (s *shell) Service(view.Service) { s.n.gateways.Changed() }

// Propose gives a command to raft. The machine repeats a proposal that was lost.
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

// Transfer hands raft's leadership over.
func (s *shell) Transfer(to cluster.Incarnation) { _ = s.n.raft.TransferLeader(uint64(to)) }

// ForgetLeader tells raft that its leader is dead.
func (s *shell) ForgetLeader(campaign bool) {
	_ = s.n.raft.ForgetLeader()
	if campaign {
		_ = s.n.raft.Campaign()
	}
}

// SavePromise makes a promise durable.
func (s *shell) SavePromise(e cluster.Epoch) error { return s.n.files.savePromise(e) }

// Answer ends an operator's request.
func (s *shell) Answer(r cluster.Response) {
	s.mu.Lock()
	ch := s.requests[r.ID]
	delete(s.requests, r.ID)
	s.mu.Unlock()
	if ch != nil {
		ch <- r
	}
}

// Fatal ends PID 1 at once (PROTOCOL 4.9).
func (s *shell) Fatal(err error) { s.n.fail(err) }

// request posts an operator's order and waits for its outcome.
func (s *shell) request(ctx context.Context, r cluster.Request) (cluster.Response, error) {
	l := s.n.links.loop()
	if l == nil {
		return cluster.Response{}, errNotReady
	}
	return s.roundTrip(ctx, r, func(r cluster.Request) { l.Post(agent.Requested{Request: r}) })
}

var errNotReady = errors.New("the cluster is not formed yet")

// roundTrip gives a request to whoever carries it out, and waits for his answer.
func (s *shell) roundTrip(ctx context.Context, r cluster.Request, give func(cluster.Request)) (cluster.Response, error) {
	ch := make(chan cluster.Response, 1)
	s.mu.Lock()
	s.lastID++
	r.ID = s.lastID
	s.requests[r.ID] = ch
	s.mu.Unlock()
	give(r)
	select {
	case a := <-ch:
		return a, nil
	case <-ctx.Done():
		s.mu.Lock()
		delete(s.requests, r.ID)
		s.mu.Unlock()
		return cluster.Response{}, ctx.Err()
	}
}
