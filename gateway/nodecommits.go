// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/committrace"
)

// Runs in a node. A gateway whose server was lost before it had answered a commit asks the primary to search its WAL. A
// "trace" identifies the transaction, and a "finding" says whether its commit record is there. The gateway tells its
// client that as a fact. So it counts only if the node is the primary of the same epoch (term) before and after the
// search, and replication is synchronous: in async mode, another failover could still lose the commit.

// commitFinder is a node's part in answering commits (PROTOCOL 17.8).
type commitFinder interface {
	// FindsCommits reports whether a finding would outlast a failover.
	FindsCommits() bool
	FindCommits(context.Context, []committrace.Trace) ([]committrace.Finding, error)
}

// commitQuestion asks the primary of an epoch for transactions of its predecessors.
type commitQuestion struct {
	Epoch  cluster.Epoch       `json:"epoch"`
	Traces []committrace.Trace `json:"traces"`
}

// commitAnswer has a finding for each trace.
type commitAnswer struct {
	Findings []committrace.Finding `json:"findings"`
}

// maxTraces fit into one line of a link.
const maxTraces = 128

// lookupCommits runs one search at a time, so that gateways take at most one CPU.
func (h *NodeServer) lookupCommits(ctx context.Context, q *commitQuestion) (*commitAnswer, error) {
	if h.Commits == nil || len(q.Traces) > maxTraces {
		return nil, errors.New("this node does not look up these commits")
	}
	h.commitsMu.Lock()
	defer h.commitsMu.Unlock()
	if err := h.requireFinal(ctx, q.Epoch); err != nil {
		return nil, err
	}
	found, err := h.Commits.FindCommits(ctx, q.Traces)
	if err != nil {
		return nil, err
	}
	return &commitAnswer{found}, h.requireFinal(ctx, q.Epoch)
}

// requireFinal fails unless a finding would outlast a failover. The gateway may not have heard of a change of mode yet.
func (h *NodeServer) requireFinal(ctx context.Context, epoch cluster.Epoch) error {
	err := h.requireServing(ctx, epoch)
	if err == nil && !h.Commits.FindsCommits() {
		return errors.New("the cluster is in async mode")
	}
	return err
}

// requireServing fails unless this node is the primary of the epoch. It reports Holds in place of Writes while a
// switchover waits for open transactions, and is still the primary then.
func (h *NodeServer) requireServing(ctx context.Context, epoch cluster.Epoch) error {
	s, err := h.sampleService(ctx)
	if err == nil && (s.Epoch != epoch || (!s.Writes && !s.Holds)) {
		return errors.New("the node is no longer the primary")
	}
	return err
}
