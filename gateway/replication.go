// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/pgsession"
)

// A backend commits locally, and then waits for its standbys. If a cancel ends that wait, Postgres reports success all
// the same, and a failover could lose a commit that the client believes in. So a response that may be such a report is
// held back (PROTOCOL 16.26):
//
//  1. The gateway asks the primary's node how far its WAL is flushed. That covers the commit.
//  2. It asks again until the synchronous standbys have that much, and then passes the response on.
//  3. If that takes too long, the session ends with 08007: the outcome is unknown.
//
// Only answers from the session's own epoch count. Each change of primary increments it, and LSNs may then be reused.

const (
	// slowResponse is the least time in which a timeout or another session is expected to cancel a commit.
	slowResponse = 100 * time.Millisecond
	// cancelledCommitWait is how long a client that has cancelled still waits for replication.
	cancelledCommitWait = time.Second
	// replicationPollInterval is the least time between two questions to a node, for all sessions together.
	replicationPollInterval = 10 * time.Millisecond

	msgUnreplicated = "the statement has ended on the primary, but its replication is not confirmed, so a failover may undo it: " +
		"check whether your change was committed before you retry it"
)

// WALProgress is how far a primary's WAL is safe.
type WALProgress struct {
	Epoch      cluster.Epoch `json:"epoch"`      // the node's, after it has read the positions
	Flushed    cluster.LSN   `json:"flushed"`    // on the primary
	Replicated cluster.LSN   `json:"replicated"` // on as many standbys as a commit waits for
}

var errNoWALProgress = errors.New("the node's version does not report its replication")

// lookupWALProgress is the node's side of askWALProgress.
func (h *NodeServer) lookupWALProgress(ctx context.Context) (LoginInfo, error) {
	if h.Replicated == nil {
		return LoginInfo{}, nil
	}
	flushed, replicated, err := h.Replicated(ctx)
	if err != nil {
		return LoginInfo{}, err
	}
	s, err := h.sampleService(ctx)
	return LoginInfo{WAL: &WALProgress{Epoch: s.Epoch, Flushed: flushed, Replicated: replicated}}, err
}

// sharedLookup repeats one lookup on a link. Sessions that wait at the same time share the answers.
type sharedLookup struct {
	mu      sync.Mutex // held during a question
	askedAt time.Time
	answer  LoginInfo
}

// poll returns a node's answer to a question for its WAL or Position that was asked after the call.
func (g *Gateway) poll(ctx context.Context, node cluster.NodeName, q LoginLookup) LoginInfo {
	var l *link
	g.mu.Lock()
	if e := g.m.nodes[node]; e != nil {
		l = g.links[e.link]
	}
	g.mu.Unlock()
	if l == nil {
		time.Sleep(replicationPollInterval)
		return LoginInfo{Error: "the node is not linked"}
	}
	p, called := &l.wal, time.Now()
	if q.Position {
		p = &l.position
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.askedAt.After(called) {
		time.Sleep(replicationPollInterval - time.Since(p.askedAt))
		p.askedAt = time.Now()
		p.answer = g.lookupOn(ctx, l, q, 2*lookupTimeout)
	}
	return p.answer
}

func (g *Gateway) askWALProgress(ctx context.Context, node cluster.NodeName) (WALProgress, error) {
	switch a := g.poll(ctx, node, LoginLookup{WAL: true}); {
	case a.Error != "":
		return WALProgress{}, errors.New(a.Error)
	case a.WAL == nil:
		return WALProgress{}, errNoWALProgress
	default:
		return *a.WAL, nil
	}
}

// awaitReplication reports whether all that a server has committed so far is replicated in time (PROTOCOL 16.26).
func (g *Gateway) awaitReplication(ctx context.Context, to Target, doubt pgsession.CommitDoubt) bool {
	limit := g.opt.Wait
	if doubt == pgsession.Cancelled {
		limit = time.Duration(g.cancelledCommitWait.Load())
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit) // a gateway that stops lets commits finish
	defer cancel()
	// goal is the flushed LSN of the first valid answer. It stays fixed, since later WAL is not this session's concern.
	for goal := cluster.LSN(0); ctx.Err() == nil; {
		now, err := g.askWALProgress(ctx, to.Node)
		switch {
		case errors.Is(err, errNoWALProgress): // with an older node, a response that was merely slow passes
			return doubt != pgsession.Cancelled
		case g.withTable(func(t *routingTable) bool { return t.isObsolete(to) }):
			return false
		case err != nil || now.Epoch != to.epoch:
			continue
		case goal == 0:
			goal = now.Flushed
		}
		if now.Replicated >= goal {
			return true
		}
	}
	return false
}

// confirmCommits holds backend messages back while they may report a commit that is not replicated. If it returns false, the
// server connection has to end: either the session has, or the next primary decides, as if the report had been lost.
//
// The doubt is Cancelled if a cancel may have reached the commit, or Postgres has warned of one. A lesser doubt is a
// slow response in a session that may have warnings turned off. to.reads marks a standby, where nothing commits, and a
// server is obsolete once a node has reported a later epoch.
func (cs *clientSession) confirmCommits(ctx context.Context, to Target, msgs []byte) bool {
	doubt := cs.doubtCommits(msgs)
	if doubt == pgsession.NoDoubt || to.reads || cs.g.awaitReplication(ctx, to, doubt) {
		return true
	}
	replaced := cs.g.withTable(func(t *routingTable) bool { return t.isObsolete(to) })
	// The report of the commit is dropped. The results before it are tracked, for the case that the next primary has
	// it.
	if replaced && doubt != pgsession.Cancelled {
		cs.mu.Lock()
		results := cs.state.EarlyResults(msgs)
		cs.mu.Unlock()
		if len(results) > 0 {
			cs.deliver(results, false) // forwardFrontend handles a broken connection
		}
		return false
	}
	if replaced {
		cs.g.countEnded(true)
	}
	cs.g.opt.Log.Warn("a commit may not be replicated: its client is told that the outcome is unknown", "address", cs.raw.RemoteAddr().String())
	cs.fail("08007", msgUnreplicated)
	cs.stop()
	return false
}

func (cs *clientSession) doubtCommits(msgs []byte) pgsession.CommitDoubt {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	slow := time.Since(cs.silentSince) >= slowResponse
	// Without the catalog of the database's functions, a slow query that calls one would be held back like a write.
	if slow && !cs.lastTarget.reads && cs.state.QueryNeedsCatalog() {
		cs.catalog.check()
		cs.catalog.await()
		cs.routines.update()
	}
	return cs.state.DoubtCommits(msgs, slow)
}
