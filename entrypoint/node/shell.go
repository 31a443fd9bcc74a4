// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/entrypoint/watchdog"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/procfs"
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

// Work does one task on Postgres, and counts it for the metrics.
func (s *shell) Work(ctx context.Context, t agent.Task, progress func(string)) (agent.Result, error) {
	if s.n.opt.Agent.Witness {
		return agent.Result{}, errWitness
	}
	begun := Now()
	r, err := s.dispatchTask(ctx, t, progress)
	result := "ok"
	switch {
	case err != nil && errors.Is(ctx.Err(), context.Canceled):
		result = "cancelled"
	case err != nil:
		result = "error"
	}
	s.n.counters.Task(string(t.Kind), result, Now()-begun)
	r.Port, r.NoLocks = s.n.pg.Port(), pgctl.OutOfMemory(err)
	return r, err
}

// Deadline moves the watchdog's deadline.
func (s *shell) Deadline(at time.Duration) {
	d := s.n.watchdog.Load()
	if d == nil {
		return
	}
	var err error
	if at == 0 {
		err = d.Disarm()
	} else {
		err = d.Extend(at)
	}
	if err != nil && !errors.Is(err, watchdog.ErrGone) { // it ends with each kill of Postgres, and is started again
		s.n.log.Warn("tell the watchdog", "err", err)
	}
}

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

// Recover writes what the next start begins with, and ends PID 1 when the operator has his answer.
func (s *shell) Recover(st *cluster.State, r cluster.Response) {
	go func() {
		g := genesisFile{ClusterID: st.ClusterID, State: st.Encode()}
		if st.Level >= cluster.LevelStore {
			g.Store = s.n.fsm.Store.Recovered()
		}
		err := s.n.files.saveRecovery(g)
		if err != nil {
			r.OK, r.Msg = false, err.Error()
		}
		s.Answer(r)
		if err == nil {
			s.Fatal(errRecover)
		}
	}()
}

// execWaitTimeout is enough for a command that has its answer. A shell that stays open is not waited for any longer.
const execWaitTimeout = 2 * time.Second

// waitForExecs waits for the commands of `docker exec`, which have no parent in the container. The end of PID 1 would kill them, and an
// order that was carried out would seem to have failed.
func waitForExecs(list func() ([]procfs.Process, error)) {
	for end := Now() + execWaitTimeout; Now() < end; time.Sleep(10 * time.Millisecond) {
		all, err := list()
		if err == nil && !slices.ContainsFunc(all, func(p procfs.Process) bool { return p.Parent == 0 && p.PID != 1 }) {
			return
		}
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

// fitToLineage moves WAL away that is not of the epoch's lineage, before a running standby follows or is promoted. If there was any,
// Postgres is started again, because it may have adopted the foreign timeline (PROTOCOL 5.5.f). One that follows also loses half a record (5.5.i).
func (s *shell) fitToLineage(ctx context.Context, t agent.Task) error {
	if t.Timeline == 0 { // this node does not know the lineage yet
		return nil
	}
	pg := s.n.pg
	var moved int
	var cut bool
	var err error
	if !t.CatchUp { // no lineage is elected yet
		if moved, err = pg.MoveForeign(t.Timeline, t.Lineage); err != nil {
			return err
		}
	}
	if t.Kind == agent.TaskOrder {
		cut, err = pg.CutHalfRecord(t.Timeline, t.Lineage)
	}
	if moved == 0 && !cut {
		return err
	}
	if err == nil {
		_, err = pg.Stop(ctx, pgctl.StopSpec{Timeout: 2 * time.Second})
	}
	if err == nil {
		err = pg.Start(ctx, pgctl.StartSpec{Recovery: true, Settings: pgctl.Nobody()})
	}
	if err != nil {
		return fmt.Errorf("%w: %w", agent.ErrHalfStarted, err)
	}
	return nil
}
