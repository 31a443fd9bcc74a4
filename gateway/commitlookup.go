// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster/committrace"
)

// A server was lost before it had answered a commit. The gateway waits for a primary, and has its node search the WAL
// for that transaction, which a "trace" identifies. The result, a "finding", is final only if the "run" of the old
// server has ended, by a change of timeline or a restart. While that server runs on, the transaction may yet commit. An
// epoch is the term of one primary: each change of primary increments it.

// stillRunningWait is how long a primary that has dropped a connection may take to fail.
const stillRunningWait = time.Second

// outcomeWaits is how many times Options.Wait a commit waits for a primary while a node is linked. Giving up costs it more than a
// statement that was never sent, and a second failure needs a crash recovery before the next election.
const outcomeWaits = 3

// Why the outcome of a commit stays unknown.
var (
	errNoPrimary    = errors.New("no primary has answered in time")
	errNoLookup     = errors.New("the cluster is in async mode, or the new primary's version cannot look it up")
	errStillRunning = errors.New("its server is still running")
	errWALGone      = errors.New("the new primary no longer has its WAL")
	errActedOutside = errors.New("it may have had effects that are not in the WAL, as through NOTIFY or a foreign table")
)

// commitLookups asks the primary for the commits of all waiting sessions together, so that it reads its WAL once.
type commitLookups struct {
	asking sync.Mutex // held during a question

	mu      sync.Mutex
	pending []*commitLookup
}

type commitLookup struct {
	at       Target // the primary that is to be asked
	trace    committrace.Trace
	asked    bool // it was part of a question; commitLookups.asking guards this and the results
	answered bool // that question has succeeded, so finding is set
	finding  committrace.Finding
}

// find returns the final finding for a transaction that was sent to a lost server.
func (c *commitLookups) find(ctx context.Context, g *Gateway, lost Target, trace committrace.Trace) (committrace.Finding, error) {
	var none committrace.Finding
	limit := max(outcomeWaits*g.opt.Wait, g.Wait())
	for began := time.Now(); ctx.Err() == nil && time.Since(began) < limit; time.Sleep(maxReplicationPoll) {
		g.mu.Lock()
		at, serves := g.m.primary() // g.m is the routing table, from the nodes' reports
		finds, linked := g.m.findsCommits(at), len(g.m.nodes) > 0
		g.mu.Unlock()
		switch {
		case !linked && time.Since(began) > g.opt.Wait:
			return none, errNoPrimary
		case !serves || (at.cluster == lost.cluster && at.epoch < lost.epoch):
			continue
		case at.mayLackCommitsOf(lost): // acknowledged commits may have been given up since
			return none, errCommitsMayBeLost
		case !finds:
			return none, errNoLookup
		}
		q := &commitLookup{at: at, trace: trace}
		c.ask(ctx, g, q)
		switch {
		case !q.answered:
		case q.finding.Run == committrace.Ended:
			return q.finding, nil
		case at.epoch == lost.epoch && time.Since(began) < stillRunningWait:
			time.Sleep(slowResponse)
		case q.finding.Run == committrace.Running:
			return none, errStillRunning
		default:
			return none, errWALGone
		}
	}
	return none, errNoPrimary
}

// ask returns when q has been asked, by this call or along with another.
func (c *commitLookups) ask(ctx context.Context, g *Gateway, q *commitLookup) {
	c.mu.Lock()
	c.pending = append(c.pending, q)
	c.mu.Unlock()
	c.asking.Lock()
	defer c.asking.Unlock()
	for !q.asked {
		batch, question := c.take(q.at)
		g.mu.Lock()
		l := g.links[q.at.Link]
		g.mu.Unlock()
		a := g.lookupOn(ctx, l, LoginLookup{Commits: question}, reauthTimeout+lookupTimeout)
		for i, each := range batch {
			each.asked, each.answered = true, a.Commits != nil && len(a.Commits.Findings) == len(batch)
			if each.answered {
				each.finding = a.Commits.Findings[i]
			}
		}
	}
}

// take removes the pending lookups for one primary, as many as fit into a question.
func (c *commitLookups) take(at Target) (batch []*commitLookup, question *commitQuestion) {
	c.mu.Lock()
	defer c.mu.Unlock()
	question = &commitQuestion{Epoch: at.epoch}
	c.pending = slices.DeleteFunc(c.pending, func(q *commitLookup) bool {
		if q.at != at || len(batch) == maxTraces {
			return false
		}
		batch, question.Traces = append(batch, q), append(question.Traces, q.trace)
		return true
	})
	return batch, question
}
