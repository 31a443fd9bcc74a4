// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// A backend commits locally, and then waits for its standbys. If a cancel ends that wait, or synchronous_commit skips
// it, Postgres reports success all the same, and a failover could lose a commit that the client believes in. So a
// response that may be such a report is held back (PROTOCOL 16.26), as is any while other sessions can see such a
// commit (exposure.go):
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

	msgUnreplicated = "the statement has ended on the primary, but its replication is not confirmed, so a failover may undo it: " +
		"check whether your change was committed before you retry it"
	msgExposed = "the statement has ended on the primary, but may have seen a commit whose replication is not confirmed, and which a failover may undo: " +
		"check whether your change was committed before you retry it"
)

// heldResponse is backend messages that wait until their server's WAL is replicated.
type heldResponse struct {
	cs   *clientSession
	to   Target
	pid  uint32 // of its backend
	msgs []byte

	// Why they wait. The wait ends early if neither holds any more.
	doubt   pgsession.CommitDoubt
	exposed *primaryTerm // the report of an exposed commit; nil: none

	awaitsCatalog bool // one may yet show that Postgres would have warned

	since    time.Time
	deadline time.Time
	request  guardRequest // what the node has yet to do
	reported bool         // its own commit was reported as exposed
	goal     cluster.LSN  // the flushed LSN of the first valid answer; later WAL is not this session's concern
}

// confirmCommits holds backend messages back while they may report or show a commit that is not replicated. If it returns
// false, the server connection has to end: either the session has, or the next primary decides, as if the messages had
// been lost.
func (cs *clientSession) confirmCommits(ctx context.Context, b *backend, msgs []byte) bool {
	if b.to.reads { // nothing commits on a standby
		return true
	}
	doubt, exposed := cs.doubtCommits(ctx, b.to, msgs)
	if doubt == pgsession.NoDoubt && exposed == nil {
		return true
	}
	h := heldResponse{cs: cs, to: b.to, pid: b.pid(), msgs: msgs, doubt: doubt, exposed: exposed, since: time.Now()}
	h.deadline = h.since.Add(cs.g.Wait())
	if h.await(context.WithoutCancel(ctx)) { // a gateway that stops lets commits finish
		return true
	}
	h.giveUp(ctx)
	return false
}

// doubtCommits returns why backend messages have to wait. The doubt is Cancelled if a cancel may have reached the commit,
// or Postgres has warned of one.
func (cs *clientSession) doubtCommits(ctx context.Context, to Target, msgs []byte) (doubt pgsession.CommitDoubt, exposed *primaryTerm) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	slow := time.Since(cs.silentSince) >= slowResponse
	doubt = max(cs.state.DoubtCommits(msgs, slow), cs.doubtLevel(msgs))
	if cs.state.WasWarned() {
		cs.g.expose(ctx, to)
	}
	if cs.state.AnswersGateway() {
		return doubt, nil
	}
	return doubt, cs.g.exposure.at(to)
}

// expose reports that a commit on a server may be visible and not replicated. It does not block.
func (g *Gateway) expose(ctx context.Context, to Target) {
	g.exposure.report(termOf(to))
	// The other gateways hear of it through the node. If this fails, they still do from the server's log.
	go func() { _, _ = g.askWALProgress(ctx, to.Node, guardRequest{Expose: true}) }()
}

// await reports whether the messages may pass.
func (h *heldResponse) await(ctx context.Context) bool {
	g := h.cs.g
	h.review()
	ctx, cancel := context.WithDeadline(ctx, h.deadline)
	defer cancel()
	for time.Now().Before(h.deadline) {
		now, err := g.askWALProgress(ctx, h.to.Node, h.request)
		switch {
		case g.isObsolete(h.to):
			return false
		case err == nil && now.Epoch == h.to.epoch && h.reaches(now):
			g.exposure.withdraw(h.exposed)
			return true
		}
		h.review()
		if h.doubt == pgsession.NoDoubt && h.exposed == nil {
			return true
		}
		if time.Since(h.since) >= slowResponse && !h.awaitsCatalog {
			h.reportExposed(ctx)
		}
	}
	return false
}

// reaches takes an answer of the node, and reports whether the WAL is replicated far enough.
func (h *heldResponse) reaches(now WALProgress) bool {
	if h.goal == 0 {
		h.goal, h.request = now.Flushed, guardRequest{}
	}
	return now.Replicated >= h.goal
}

// review brings the wait up to date with the session: its client may have cancelled, or a catalog may have come.
func (h *heldResponse) review() {
	cs := h.cs
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if h.doubt == pgsession.SlowAndUnwarned {
		h.reviewSlow()
	}
	level := cs.doubtLevel(h.msgs)
	if h.doubt <= pgsession.Stored {
		h.doubt = level
	}
	if level == pgsession.Stored && h.goal == 0 {
		h.request.Raise = true
		cs.g.levelStoredAt.Store(time.Now().UnixNano())
	}
	cancelled := h.doubt == pgsession.Cancelled || cs.state.Cancelled()
	if soon := time.Now().Add(time.Duration(cs.g.cancelledCommitWait.Load())); cancelled && soon.Before(h.deadline) {
		h.deadline = soon
	}
}

// reviewSlow ends the doubt about a slow response once a catalog shows that it is no write, or that Postgres would have
// warned. Without one, every slow statement is doubted, and would fail while replication is stalled. The caller holds
// cs.mu.
func (h *heldResponse) reviewSlow() {
	cs := h.cs
	cs.routines.update()
	if cs.state.ClearSlowDoubt() {
		h.doubt = pgsession.NoDoubt
	}
	catalogIsDue := cs.catalog.canRead() && cs.state.LacksCatalog()
	if catalogIsDue {
		cs.catalog.check()
	}
	h.awaitsCatalog = catalogIsDue && !cs.state.AsksForNoWarnings()
}

// reportExposed holds back the responses of all sessions, which may see this commit. That is done only once replication
// is late, because most such commits are replicated within a round trip. Unjudged messages are rarely those of one.
func (h *heldResponse) reportExposed(ctx context.Context) {
	if h.reported || h.doubt <= pgsession.Unjudged {
		return
	}
	// A statement's results can precede its commit, which Postgres may then be hiding by itself.
	if now, err := h.cs.g.askWALProgress(ctx, h.to.Node, guardRequest{Waiters: true}); err != nil || !now.waits(h.pid) {
		h.reported = true
		h.cs.g.expose(ctx, h.to)
	}
}

// giveUp drops the messages. It ends the session, unless the next primary can decide.
func (h *heldResponse) giveUp(ctx context.Context) {
	cs := h.cs
	replaced := cs.g.isObsolete(h.to)
	// The report of the commit is dropped. The results before it are tracked, for the case that the next primary has
	// it.
	if replaced && h.doubt != pgsession.Cancelled {
		cs.mu.Lock()
		results := cs.state.EarlyResults(h.msgs)
		cs.mu.Unlock()
		if len(results) > 0 {
			cs.deliver(results, false) // forwardFrontend handles a broken connection
		}
		cs.mu.Lock()
		defer cs.mu.Unlock()
		cs.state.MarkDropped(h.msgs)
		return
	}
	if replaced {
		cs.g.countEnded(true)
	} else {
		h.reportExposed(ctx) // before the client can look for its change
	}
	if h.doubt == pgsession.NoDoubt {
		cs.failUnreplicated(msgExposed)
	} else {
		cs.failUnreplicated(msgUnreplicated)
	}
}

// failUnreplicated ends the session with 08007.
func (cs *clientSession) failUnreplicated(message string) {
	cs.g.opt.Log.Warn("a commit may not be replicated: its client is told that the outcome is unknown", "address", cs.raw.RemoteAddr().String())
	cs.fail("08007", message)
	cs.stop()
}

// isObsolete reports whether a node has reported a later epoch than a server's.
func (g *Gateway) isObsolete(to Target) bool {
	return g.withTable(func(t *routingTable) bool { return t.isObsolete(to) })
}
