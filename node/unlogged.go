// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl/data/unlogged"
)

// Standbys lack the contents of unlogged relations. So a primary that hands over sends them to its successor, after its shutdown
// (PROTOCOL 10.11). Package unlogged does that. This file connects it to the raft port and to the agent's tasks.

// unloggedProtocol is the ALPN protocol of that copy.
const unloggedProtocol = "pgquorum-unlogged/1"

// unloggedCopies sends and receives them. A nil one has no copy.
type unloggedCopies struct {
	n     *node
	stage *unlogged.Stage

	sender atomic.Pointer[cluster.Member] // as it was registered when it sent the copy; nil: there is none, or it can no longer resume
}

func (u *unloggedCopies) dial(peer cluster.Incarnation) unlogged.Dial {
	return func(ctx context.Context) (net.Conn, error) {
		c, err := u.n.tr.Load().DialProtocol(ctx, peer, unloggedProtocol)
		if err != nil {
			return nil, err
		}
		if c.(*tls.Conn).ConnectionState().NegotiatedProtocol != unloggedProtocol {
			return nil, errors.Join(errors.New("it runs an older version of pgquorum"), c.Close())
		}
		return c, nil
	}
}

// try finds out what a copy to the target of a switchover would cost.
func (u *unloggedCopies) try(ctx context.Context, t agent.Task, progress func(string)) agent.CopyTrial {
	if !t.TryCopy {
		return agent.CopyTrial{}
	}
	done := make(chan agent.CopyTrial)
	go func() {
		cost, err := unlogged.Try(ctx, u.dial(t.Peer), u.stage.DataDir)
		trial := agent.CopyTrial{Bytes: cost.Bytes, Takes: cost.Time}
		if err != nil {
			trial.Obstacle = err.Error()
		}
		done <- trial
	}()
	for tick := time.Tick(checkpointPoll); ; {
		select {
		case trial := <-done:
			return trial
		case <-tick: // the trial has its own limits, so the timeout of a planned stop need not end it
			progress("")
		}
	}
}

// send gives all receivers their copies at the same time.
func (u *unloggedCopies) send(ctx context.Context, receivers []cluster.Incarnation) error {
	errs := make([]error, len(receivers))
	var sends sync.WaitGroup
	for i, peer := range receivers {
		sends.Go(func() {
			name, began := string(u.n.fsm.State().NameOf(peer)), time.Now()
			if err := unlogged.Send(ctx, u.dial(peer), u.stage.DataDir, u.n.pg.UnloggedID()); err != nil {
				errs[i] = fmt.Errorf("copy the unlogged tables to %s: %w", name, err)
				return
			}
			u.n.log.Info("copied the unlogged tables", "peer", name, "took_ms", time.Since(began).Milliseconds())
		})
	}
	sends.Wait()
	return errors.Join(errs...)
}

// receive serves a connection, if it is the primary's. The sender reports any failure.
func (u *unloggedCopies) receive(ctx context.Context, c *tls.Conn) {
	defer func() { _ = c.Close() }()
	state := u.n.fsm.State()
	if state == nil {
		return
	}
	primary, certificates := state.Member(state.Primary()), c.ConnectionState().PeerCertificates
	if primary == nil || len(certificates) == 0 || !slices.Contains(certificates[0].DNSNames, string(primary.Name)) {
		return
	}
	defer context.AfterFunc(ctx, func() { _ = c.NetConn().Close() })()
	u.sender.Store(primary)
	if err := u.stage.Receive(c); err != nil {
		u.n.log.Debug("the unlogged tables were not received", "err", err)
		return
	}
	u.awaitElection(ctx, primary, state.Epoch().Epoch)
}

// electionWait is how long after a copy its sender is expected to resign.
const electionWait = 10 * time.Second

// awaitElection stops suspecting a sender whose epoch ends before it has restarted. An upgrade's election is long, and the
// restart of the old primary is one way in which it fails.
func (u *unloggedCopies) awaitElection(ctx context.Context, sender *cluster.Member, e cluster.Epoch) {
	ctx, cancel := context.WithTimeout(ctx, electionWait)
	defer cancel()
	err := poll.Until(ctx, agent.Beat, func() (bool, error) {
		state := u.n.fsm.State()
		return state.Phase == cluster.PhaseElecting || state.Epoch().Epoch > e, nil
	})
	if err == nil && !u.senderHasRestarted() {
		u.sender.CompareAndSwap(sender, nil)
	}
}

// dropIfObsolete precedes every task.
func (u *unloggedCopies) dropIfObsolete(t agent.Task) {
	if u == nil {
		return
	}
	isObsolete := u.isObsoleteAt(t)
	if isObsolete || t.Kind == agent.TaskPromote { // the sender's later restarts say nothing about a later copy, which may be our own
		u.sender.Store(nil)
	}
	if !isObsolete {
		return
	}
	if err := u.stage.Drop(); err != nil { // as it is without a data directory
		u.n.log.Debug("no copy of unlogged tables was deleted", "err", err)
	}
}

func (u *unloggedCopies) isObsoleteAt(t agent.Task) bool {
	switch t.Kind {
	case agent.TaskSetUpstream: // this node follows a primary again, unless it only fetches WAL in the election
		return !t.CatchUp
	case agent.TaskStartPrimary, agent.TaskClone, agent.TaskRewind, agent.TaskInstall:
		return true
	case agent.TaskPromote:
		return u.senderHasRestarted()
	default:
		return false
	}
}

// senderHasRestarted reports whether the sender may have resumed its epoch, and changed the tables without any WAL that this
// node has. It resigns after a copy, unless its PID 1 ends first.
func (u *unloggedCopies) senderHasRestarted() bool {
	then := u.sender.Load()
	if then == nil {
		return false
	}
	now := u.n.fsm.State().Member(then.Inc)
	return now == nil || now.Boot != then.Boot
}
