// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/cluster/committrace"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// Tells a client what became of a commit that its server did not answer, instead of leaving it in doubt:
//
//  1. Before a write, a "survey" asks the session's server for its timeline and flushed LSN, from where WAL would be
//     searched.
//  2. pgsession adds a statement to the transaction that makes it findable there, and keeps that "trace".
//  3. After the loss of the server, the next primary searches its WAL.
//  4. With a commit record, the client gets its success. Without one, it is told that nothing was committed, unless the
//     "catalog", the gateway's summary of the database's functions, shows that it may have had effects outside the WAL.

// surveyInterval bounds the WAL that is searched for a commit, and how long a revoked privilege goes unnoticed.
const surveyInterval = 5 * time.Second

// commitOutcome is what became of a commit whose server did not answer.
type commitOutcome uint8

const (
	outcomeUnknown commitOutcome = iota
	outcomeCommitted
	outcomeNotCommitted
)

// commitResolver gets a session the outcome of an unanswered commit (PROTOCOL 17.6 to 17.10). The session's lock guards it.
type commitResolver struct {
	cs         *clientSession
	enabled    bool // on the current server
	surveyedAt time.Time
}

// tracesCommits reports whether sessions on a server make their commits findable.
func (g *Gateway) tracesCommits(to Target) bool {
	return g.opt.Outcomes && !to.reads && g.withTable(func(t *routingTable) bool { return t.findsCommits(to) })
}

// survey runs a survey if one has to precede a client's messages, and reports whether it did.
func (r *commitResolver) survey(next []byte) bool {
	cs := r.cs
	if !r.enabled && cs.port == ToPrimary { // the cluster may have changed to quorum mode
		r.enabled = cs.g.tracesCommits(cs.lastTarget)
	}
	if !r.enabled {
		return false
	}
	if time.Since(r.surveyedAt) > time.Duration(cs.g.surveyInterval.Load()) {
		cs.state.ExpireSurvey()
	}
	b := cs.state.Survey(next)
	if b == nil {
		return false
	}
	r.surveyedAt = time.Now()
	_, _ = cs.server.Write(b) // as in inspect
	// The client's messages wait, for a limited time, until the survey is answered.
	cs.pause.while(cs, cs.state.Busy)
	return true
}

// resolve looks up the unanswered commit, if there is one, and answers it if it has succeeded. The caller does not hold the lock.
func (r *commitResolver) resolve(ctx context.Context) commitOutcome {
	cs := r.cs
	cs.mu.Lock()
	trace, traced := cs.state.UnansweredCommit()
	needsCatalog := traced && cs.state.ResultNeedsCatalog()
	cs.mu.Unlock()
	if !traced {
		return outcomeUnknown
	}
	f, err := cs.g.commits.find(ctx, cs.g, cs.lastTarget, trace)
	if err == nil && f.Committed {
		var c *pgsession.Catalog
		if needsCatalog {
			c, _ = cs.routines.current(ctx) // without it, the client is told that its result is lost
		}
		r.acknowledge(c)
		return outcomeCommitted
	}
	if err == nil {
		err = r.proveNoEffect(ctx, f)
	}
	if err != nil {
		cs.g.opt.Log.Warn("the outcome of a commit is unknown", "address", cs.raw.RemoteAddr().String(), "reason", err.Error())
		return outcomeUnknown
	}
	return outcomeNotCommitted
}

// acknowledge sends the client the success of its commit, unless it has had a FATAL error. The lock cs.failing keeps
// such an error from overtaking the answer.
func (r *commitResolver) acknowledge(c *pgsession.Catalog) {
	cs := r.cs
	cs.failing.Lock()
	defer cs.failing.Unlock()
	if answer, failed := r.committed(c); !failed {
		_, _ = cs.client.Write(answer) // forwardFrontend handles a broken connection
	}
}

func (r *commitResolver) committed(c *pgsession.Catalog) (answer []byte, failed bool) {
	r.cs.mu.Lock()
	defer r.cs.mu.Unlock()
	return r.cs.state.Committed(c), r.cs.failed
}

// proveNoEffect fails unless a transaction without a commit record can be retried.
func (r *commitResolver) proveNoEffect(ctx context.Context, f committrace.Finding) error {
	// This catalog was read after the session's last statement, on the next server if necessary.
	c, err := r.cs.routines.current(ctx)
	if err != nil {
		return err
	}
	r.cs.mu.Lock()
	defer r.cs.mu.Unlock()
	if !r.cs.state.NotCommitted(f, c) {
		return errActedOutside
	}
	return nil
}
