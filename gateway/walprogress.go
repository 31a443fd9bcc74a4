// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Both ends of the question how far a primary's WAL is replicated (PROTOCOL 16.26). A gateway repeats it while it holds
// back a response (replication.go) or a cancel (cancel.go), and may have the node do something first.

// The time between two questions to a node, for all sessions together, is short while replication advances, since
// commits then wait for little else. It doubles while nothing does.
const (
	minReplicationPoll = 2 * time.Millisecond
	maxReplicationPoll = 10 * time.Millisecond
)

// WALProgress is how far a primary's WAL is safe.
type WALProgress struct {
	Epoch      cluster.Epoch `json:"epoch"`      // the node's, after it has read the positions
	Flushed    cluster.LSN   `json:"flushed"`    // on the primary
	Replicated cluster.LSN   `json:"replicated"` // on as many standbys as a commit waits for

	Waiters *[]uint32 `json:"waiters,omitempty"` // the PIDs of the backends that wait for standbys; nil: none, or not asked for
}

// maxWaiters fit into one line of a link.
const maxWaiters = 1500

// waits reports whether a backend may be waiting for standbys.
func (p WALProgress) waits(pid uint32) bool {
	return p.Waiters != nil && (len(*p.Waiters) == maxWaiters || slices.Contains(*p.Waiters, pid))
}

// guardRequest is what a node does besides reading its WAL positions.
type guardRequest struct {
	Waiters bool `json:"waiters,omitempty"` // fill in WALProgress.Waiters
	Raise   bool `json:"raise,omitempty"`   // call commitGuard.RaiseSyncCommit first
	Expose  bool `json:"expose,omitempty"`  // call NodeServer.Expose first
}

// commitGuard is a node's part in a guardRequest.
type commitGuard interface {
	// Waiters returns the PIDs of the backends that wait for standbys.
	Waiters(context.Context) ([]uint32, error)
	// RaiseSyncCommit raises the values of synchronous_commit that are stored for others, as maintenance would soon. It
	// fails if that of a subscription has to stay off for now.
	RaiseSyncCommit(context.Context) error
}

// lookupWALProgress is the node's side of askWALProgress. r may be nil.
func (h *NodeServer) lookupWALProgress(ctx context.Context, r *guardRequest) (LoginInfo, error) {
	var p WALProgress
	var err error
	if r != nil && h.Guard != nil {
		if p.Waiters, err = h.guard(ctx, *r); err != nil {
			return LoginInfo{}, err
		}
	}
	advance := h.exposed.watch()
	if p.Flushed, p.Replicated, err = h.Replicated(ctx); err != nil {
		return LoginInfo{}, err
	}
	advance(p.Flushed, p.Replicated)
	s, err := h.sampleService(ctx)
	p.Epoch = s.Epoch
	return LoginInfo{WAL: &p}, err
}

// guard carries out a request, and returns WALProgress.Waiters.
func (h *NodeServer) guard(ctx context.Context, r guardRequest) (*[]uint32, error) {
	if r.Expose {
		h.Expose()
	}
	if r.Raise {
		h.raiseMu.Lock()
		defer h.raiseMu.Unlock()
		if err := h.Guard.RaiseSyncCommit(ctx); err != nil {
			return nil, err
		}
	}
	if !r.Waiters {
		return nil, nil
	}
	all, err := h.Guard.Waiters(ctx)
	return new(all[:min(len(all), maxWaiters)]), err
}

// sharedLookup repeats one lookup on a link. Sessions that wait at the same time share the answers.
type sharedLookup struct {
	mu      sync.Mutex // held during a question
	askedAt time.Time
	pause   time.Duration // from askedAt to the next question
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
		time.Sleep(maxReplicationPoll)
		return LoginInfo{Error: "the node is not linked"}
	}
	switch {
	case q.Position:
		return l.position.ask(ctx, g, l, q)
	case q.Guard == nil:
		return l.wal.ask(ctx, g, l, q)
	case *q.Guard == guardRequest{Waiters: true}:
		return l.waiters.ask(ctx, g, l, q)
	}
	a := g.lookupOn(ctx, l, q, 2*lookupTimeout) // another session's answer would not do
	if a.Error != "" {
		time.Sleep(maxReplicationPoll)
	}
	return a
}

func (p *sharedLookup) ask(ctx context.Context, g *Gateway, l *link, q LoginLookup) LoginInfo {
	called := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.askedAt.After(called) {
		return p.answer
	}
	time.Sleep(p.pause - time.Since(p.askedAt))
	before := p.answer.WAL
	p.askedAt = time.Now()
	p.answer = g.lookupOn(ctx, l, q, 2*lookupTimeout)
	p.pause = min(max(2*p.pause, minReplicationPoll), maxReplicationPoll)
	if now := p.answer.WAL; now != nil && (before == nil || now.Replicated > before.Replicated || now.Replicated >= now.Flushed) {
		p.pause = minReplicationPoll
	}
	return p.answer
}

func (g *Gateway) askWALProgress(ctx context.Context, node cluster.NodeName, r guardRequest) (WALProgress, error) {
	q := LoginLookup{WAL: true}
	if r != (guardRequest{}) {
		q.Guard = &r
	}
	switch a := g.poll(ctx, node, q); {
	case a.Error != "":
		return WALProgress{}, errors.New(a.Error)
	case a.WAL == nil:
		return WALProgress{}, errors.New("the node's answer has no WAL positions")
	default:
		return *a.WAL, nil
	}
}
