// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"net"
	"time"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// The client's side of a kept session, which is one that stays connected when the primary changes. A message that was
// sent to a lost server may be in doubt, but one that was held back never is. So messages wait here, in the order of
// the cases in awaitBackend:
//
//   - for the answer to a query of the gateway's own on that connection, or for the end of a reconnect;
//   - for a server, and for its node to report that it serves;
//   - for a "survey", the query that precedes a write so that a "probe", a statement that the gateway adds to the
//     transaction, can make its commit findable in the WAL.
//
// Messages for a transaction that was lost with its server are answered by the gateway itself.

// forwardFrontend forwards the client's messages until it disconnects.
func (cs *clientSession) forwardFrontend(ctx context.Context) {
	var to *backend // receives the remaining parts of a long message
	for {
		b, part, err := cs.client.Next()
		if err != nil || (!part && b[0] == 'X') { // Terminate
			return
		}
		if part {
			cs.mu.Lock()
			cs.state.TrackFrontendPart(b)
			cs.state.WatchCommitLevelPart(b)
			cs.mu.Unlock()
			to.send(b)
			continue
		}
		for rest := b; len(rest) > 0; {
			b, rest = pgsession.CutReset(rest) // what follows a pool's reset may have to wait for its answer
			if to, b, err = cs.awaitBackend(ctx, b); err != nil {
				return
			}
			to.send(b)
		}
	}
}

// send writes a client's messages. b is nil if the gateway has answered them.
func (b *backend) send(msgs []byte) {
	if b != nil && len(msgs) > 0 && b.awaitLease() {
		_, _ = b.Forward(msgs) // forwardBackend handles a broken connection
	}
}

// awaitBackend waits until the client's messages may be sent, and returns the backend and the bytes for it. Nothing is
// sent to a primary that is not known to serve: an unsent statement is never in doubt.
func (cs *clientSession) awaitBackend(ctx context.Context, b []byte) (*backend, []byte, error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for cs.state.Full() && !cs.stopped { // too many requests are unanswered
		cs.mu.Unlock()
		<-cs.wake
		cs.mu.Lock()
	}
	var limit <-chan time.Time    // created lazily: most messages never wait
	var paused, surveyed *backend // where the messages have had those waits
	late := false
	for {
		// A case that neither returns nor continues queues the messages until something changes.
		switch {
		case cs.stopped:
			return nil, nil, net.ErrClosed
		case cs.cancelPending || (cs.queued && peerClosed(cs.raw)): // it must not run after the client has moved on (PROTOCOL 16.11)
			return nil, nil, cs.failQueued(codeQueryCanceled, "the client cancelled while waiting for a primary")
		case paused != cs.server && cs.attached() && cs.awaitsAnswer(b):
			paused = cs.server
			cs.pause.while(cs, func() bool { return cs.awaitsAnswer(b) }) // limited, and no cancel overtakes them
			continue
		case cs.busy, cs.state.Busy(), cs.closing(): // a reconnect or a query of the gateway runs, or the session is ending
		case cs.state.MustIntercept(): // the gateway answers them, as for a lost transaction
			var toClient []byte
			b, toClient = cs.state.Intercept(b)
			cs.queued = cs.queued && len(b) > 0
			cs.mu.Unlock() // the write may block
			_, err := cs.client.Write(toClient)
			cs.mu.Lock()
			if err != nil || len(b) == 0 {
				return nil, nil, err
			}
			continue
		case cs.server == nil:
			cs.busy = true
			go cs.reconnect(ctx, pgsession.Verdict{})
		case !cs.mayForward(b):
		case surveyed != cs.server:
			surveyed = cs.server
			if cs.awaitTracing(b) {
				continue
			}
			fallthrough
		default:
			return cs.server, cs.trackFrontend(b), nil
		}
		cs.queued = true
		if limit == nil {
			cs.queuedAt, limit = time.Now(), time.After(cs.g.Wait())
		}
		cs.mu.Unlock()
		select {
		case <-cs.wake:
		case <-limit:
			if limit, late = cs.extendWait(late); limit != nil {
				break
			}
			cs.mu.Lock()
			return nil, nil, cs.failQueued(codeCannotConnectNow, cs.g.noPrimaryMessage())
		}
		cs.mu.Lock()
	}
}

// awaitTracing gets what a commit of the client's messages needs, and reports whether they have waited for that.
func (cs *clientSession) awaitTracing(b []byte) bool {
	surveyed := cs.outcomes.survey(b)
	checked := cs.checkCommitLevel(b)
	return cs.catalog.prepare(b) || surveyed || checked // a probe may also need a current summary of the database's code
}

// awaitsAnswer reports whether messages have to follow the answer to a statement of the gateway, or to a pool's reset.
func (cs *clientSession) awaitsAnswer(b []byte) bool {
	return cs.state.Busy() || (cs.outcomes.enabled && cs.state.AwaitsReset(b))
}

// mayForward reports whether the session's server may get these messages now. A primary that drains before a switchover
// gets only the rest of open work, and calls of currval and lastval, whose values would be lost with it. On the next
// primary, the movers of all gateways are resumed first (movers.go). The caller holds cs.mu.
func (cs *clientSession) mayForward(b []byte) bool {
	return cs.server.to.reads || cs.g.withTable(func(t *routingTable) bool {
		draining := cs.g.primaryDraining.Load()
		// cs.finishing lets a session go on like an open transaction, so that it can release a lock or a cursor.
		finishes := cs.state.InTransaction() || cs.finishing || (draining && pgsession.MayReadSequence(b))
		return t.Serves(cs.server.to, finishes) && cs.server.lease.isValid() && (draining || !cs.g.awaitsMovers())
	})
}

// extendWait returns the next limit of a queued message whose time is up, or nil. late means that it has had the time for a
// login at a primary that has just appeared.
func (cs *clientSession) extendWait(late bool) (<-chan time.Time, bool) {
	// The time does not run while a switchover drains, nor while the sessions ahead of this one advance.
	inQueue := cs.at.Load() == nil || cs.g.withTable(func(*routingTable) bool { return cs.g.awaitsMovers() })
	if more := cs.g.patience(cs.port, inQueue); more > 0 {
		return time.After(more), false
	}
	if !late && cs.g.Primary() != "" {
		return time.After(reauthTimeout), true
	}
	return nil, late
}

// trackFrontend tracks messages that go to the server now, and returns what it gets. The caller holds cs.mu.
func (cs *clientSession) trackFrontend(b []byte) []byte {
	cs.queued = false
	// A switchover has to prepare it again.
	cs.setMover(false)
	cs.dropLockSpare()
	if !cs.state.Waiting() {
		cs.silentSince, cs.server.answeredBytes = time.Now(), cs.server.Wire().Written()
	}
	cs.noteExport(b) // whether a client of the read port exports snapshots
	guarded := cs.guardsCommits()
	if guarded || cs.outcomes.enabled {
		cs.state.UseCurrentCatalog(cs.routines.shared.current())
	}
	cs.state.WatchCommitLevel(b) // in async mode too, which may end before the session does
	if guarded {
		b = cs.state.WithDurableSubscriptions(b)
	}
	b = cs.state.Forward(b) // may add a probe
	cs.catalog.announce()   // tells the database's other sessions of a change of the schema
	cs.inTransaction.Store(cs.state.InTransaction())
	return b
}

const codeQueryCanceled = "57014"

func (g *Gateway) noPrimaryMessage() string {
	return "the gateway has reached no primary for " + g.Wait().String()
}

// failQueued ends the session with an error for a queued message. The caller holds cs.mu.
func (cs *clientSession) failQueued(code, why string) error {
	end := "; the statement was not sent"
	if cs.state.InDoubt() { // the client takes this as the response to an earlier statement, which was sent
		code, end = "08007", ": check whether your change was committed before you retry it"
	}
	cs.mu.Unlock()
	defer cs.mu.Lock()
	cs.fail(code, why+end)
	return net.ErrClosed
}
