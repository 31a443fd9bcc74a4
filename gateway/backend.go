// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"os"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// The server's side of a kept session, which is one that stays connected when the primary changes. One goroutine for
// each server connection passes the responses on. When that connection ends:
//
//  1. If a healthy server has ended the session on purpose, the client gets its FATAL error, and the session ends.
//  2. Otherwise an unanswered commit is looked up in the WAL of the next primary.
//  3. pgsession gives a "verdict": which errors the client gets, what is sent again, and whether the session goes on.
//  4. The session reconnects at once if something is to be sent again, or if it takes LISTEN or advisory locks
//     along. Any other reconnects at its client's next message.

// backend is a kept session's connection to Postgres.
type backend struct {
	*proxyConn
	*pgsession.Server
	to   Target
	turn *turn // in which a session is restored there; nil: this is its first server

	// answeredBytes is how much had been written when a message of the client last found nothing unanswered. Messages that are
	// sent again leave it at zero, and so never count as unacknowledged. The session's lock guards it.
	answeredBytes uint64
}

// pid returns the backend's process ID, or zero if the server has sent none.
func (b *backend) pid() uint32 { return pidOf(b.Key) }

func pidOf(cancelKey []byte) uint32 {
	if len(cancelKey) < 4 {
		return 0
	}
	return binary.BigEndian.Uint32(cancelKey)
}

// attachBackend makes b the session's backend, and starts forwarding its messages.
func (cs *clientSession) attachBackend(ctx context.Context, b *backend) {
	cs.mu.Lock()
	cs.server, cs.lastTarget, cs.busy = b, b.to, false
	cs.lastRun = cs.g.runAt(b.to)
	cs.reader = readerMove{arrivedAt: time.Now()}                          // a reader has no reason to leave yet
	cs.outcomes.enabled = cs.port == ToPrimary && cs.g.tracesCommits(b.to) // whether an unanswered commit can be looked up
	cs.guarded = cs.g.hasQuorumMode(b.to)
	cs.at.Store(&b.to)
	stopped := cs.stopped
	cs.mu.Unlock()
	if stopped {
		b.interrupt()
	}
	cs.g.clearances[cs.port].noteServer(time.Now())
	if b.to.reads { // a standby, which then waits for its readers before it stops
		cs.g.reportReader(b.to)
	}
	notify(cs.wake)
	go cs.forwardBackend(ctx, b)
}

// forwardBackend forwards backend messages to the client until the server connection ends. It then reports the outcome
// to the client, and reconnects if statements can be retried.
func (cs *clientSession) forwardBackend(ctx context.Context, b *backend) {
	defer cs.recoverPanic()
	hidden := false // the present long message answers a query of the gateway
	for {
		msgs, part, err := b.Next()
		if err != nil {
			cs.noteDelivery(b, err)
			break
		}
		if part && hidden {
			continue
		}
		if !part && !cs.confirmCommits(ctx, b, msgs) { // waits while they may report a commit that is not replicated
			break
		}
		if !b.awaitLease() {
			cs.dropResponse(msgs, part)
			break
		}
		var next afterResponse
		if next, hidden = cs.deliver(msgs, part); next == thenDismiss {
			cs.dismiss(false)
		}
		if next != thenContinue {
			cs.stop()
			break
		}
	}
	if b.MidMessage() && !hidden {
		cs.endMidMessage()
	}
	if b.lease != nil && b.aborted.Load() { // a verdict may take long, and the node is about to end the backend
		cs.dismissIfHoldsLock(b.proxyConn)
	}
	cs.g.unregister(b.proxyConn)
	_ = b.server.Close() // b.server stays set: clientSession.close may use it too
	last, stopped := cs.detachBackend()
	cs.inTransaction.Store(false)
	cs.g.reportDeparture(b.to) // a standby may be waiting for its readers to leave
	if stopped {
		return
	}
	if last != nil && cs.g.wasTerminated(ctx, b.to, last) {
		_, _ = cs.client.Write(last)
		cs.stop()
		return
	}
	cs.followVerdict(ctx)
}

// noteDelivery records what the end of a server connection shows of the unanswered messages (PROTOCOL 16.17).
func (cs *clientSession) noteDelivery(b *backend, end error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if errors.Is(end, syscall.ECONNRESET) {
		cs.state.MarkConnReset()
	}
	// Only interrupt sets a deadline, and it has ended all writes. A server that has closed the connection was not silent.
	silent := errors.Is(end, os.ErrDeadlineExceeded) && cs.state.Waiting() && !cs.stopped
	if silent && b.Wire().UnacknowledgedSince(b.answeredBytes) && cs.g.clearances[cs.port].grant(cs.silentSince, time.Now()) {
		cs.state.MarkUnacknowledged()
	}
}

// dropResponse records backend messages that the client will never get. Their statement has not crashed the server.
func (cs *clientSession) dropResponse(msgs []byte, part bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if !part {
		cs.state.MarkDropped(msgs)
	}
}

// endMidMessage closes the connection without an error, which the client would read as the rest of a long message.
func (cs *clientSession) endMidMessage() {
	cs.mu.Lock()
	left, inDoubt := cs.stopped, cs.state.InDoubt()
	cs.mu.Unlock()
	if !left {
		cs.countLoss(true, inDoubt)
	}
	cs.stop()
}

// afterResponse is what becomes of a session once its client has a response.
type afterResponse uint8

const (
	thenContinue afterResponse = iota
	thenDismiss                // the gateway is shutting down, and the transaction has ended
	thenStop
)

// deliver passes backend messages, or a later part of a long one, to the client. cs.failing keeps a later error from
// overtaking them.
func (cs *clientSession) deliver(msgs []byte, part bool) (next afterResponse, hidden bool) {
	cs.failing.Lock()
	defer cs.failing.Unlock()
	if !part {
		var open bool
		msgs, open, next, hidden = cs.trackBackend(msgs)
		cs.publishTransaction(open)
	}
	if len(msgs) > 0 {
		if _, err := cs.client.Forward(msgs); err != nil {
			return thenStop, hidden
		}
	}
	return next, hidden
}

// publishTransaction records whether a transaction is open, and tells a primary that waits for its end.
func (cs *clientSession) publishTransaction(open bool) {
	if cs.inTransaction.Swap(open) && !open && cs.g.primaryDraining.Load() {
		cs.g.mu.Lock()
		cs.g.requestStatsReport()
		cs.g.mu.Unlock()
	}
}

// followVerdict tells the client what the loss of its server means, and reconnects if that cannot wait for the client's
// next message.
func (cs *clientSession) followVerdict(ctx context.Context) {
	cs.mu.Lock()
	if cs.state.Waiting() {
		cs.routines.active(time.Now())
	}
	cs.mu.Unlock()
	cs.judgeLocks(ctx)
	outcome := cs.outcomes.resolve(ctx)
	cs.routines.judgeLoss(ctx) // gets what is known of the database's functions, for the verdict
	cs.mu.Lock()
	if cs.g.expectsHandover(cs.lastRun) {
		cs.state.ExpectHandover()
	}
	v := cs.state.ServerLost()
	moves := v.Over == "" && cs.state.GoesFirst()
	if moves && !cs.stopped {
		cs.setMover(true)
	}
	cs.mu.Unlock()
	defer cs.endMove()
	cs.g.countOutcome(outcome, v)
	// In a verdict, Tell is for the client, Again is sent to the next server, and Over is why the session ends. With a
	// Proof, the next server must first confirm that the lost statement only read.
	if v.Proof == nil && !cs.tell(v) {
		return
	}
	if v.Again != nil || v.Proof != nil || moves {
		cs.reconnect(ctx, v)
		return
	}
	cs.awaitClient()
}

// awaitClient leaves the session without a server until the client's next message.
func (cs *clientSession) awaitClient() {
	cs.mu.Lock()
	cs.busy = false
	draining := cs.draining
	cs.mu.Unlock()
	if draining {
		cs.dismiss(false)
	}
	notify(cs.wake)
}

// tell counts a verdict and sends the client its part. It reports whether the session goes on.
func (cs *clientSession) tell(v pgsession.Verdict) bool {
	cs.countVerdict(v)
	cs.failing.Lock()
	defer cs.failing.Unlock()
	cs.mu.Lock()
	failed := cs.failed
	cs.failed = failed || v.Over != ""
	cs.mu.Unlock()
	if !failed {
		if _, err := cs.client.Write(v.Tell); err == nil && v.Over == "" {
			return true
		}
	}
	cs.stop()
	return false
}

// trackBackend tracks backend messages. It returns the bytes for the client, whether a transaction is open, whether
// the session must end, and whether the rest of a long message is not for the client.
func (cs *clientSession) trackBackend(b []byte) (msgs []byte, open bool, next afterResponse, hidden bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	now := time.Now()
	if cs.state.Waiting() {
		cs.routines.active(now)
	}
	// In these states the client's next message may be waiting, and has to be woken when they end.
	held := cs.state.Full() || cs.state.Busy() || cs.state.Resetting()
	msgs = cs.state.TrackBackend(b)
	// A probe is a statement that the gateway has added to a transaction, to find its commit later.
	if !cs.state.Probing() { // without a probe, the server would still be silent
		cs.silentSince = now
	}
	cs.catalog.announce()
	if held && !cs.state.Full() && !cs.state.Busy() {
		notify(cs.wake)
	}
	// Only between transactions can a session of the read port move, or the gateway ask the server for the session's
	// state.
	if open = cs.state.InTransaction(); !open {
		cs.publishPin() // why a failover would end the session, for the statistics
		cs.depart()
		cs.inspectEarly()
		cs.scheduleInspection()
	}
	if cs.state.Ended() {
		next = thenStop
	} else if cs.draining && !open {
		next = thenDismiss
	}
	return msgs, open, next, cs.state.HidesRest()
}

// detachBackend records that the server connection has ended, and returns its final FATAL message, if any.
func (cs *clientSession) detachBackend() (last []byte, stopped bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.server, cs.busy = nil, true
	cs.at.Store(nil)
	cs.catalog.announce()
	return cs.state.LastFatal(), cs.stopped
}

// wasTerminated reports whether a healthy server ended the session, as with pg_terminate_backend or an idle timeout.
// last is its final message.
func (g *Gateway) wasTerminated(ctx context.Context, to Target, last []byte) bool {
	switch (&pgsession.RefusedError{Message: last}).Code() {
	case "57P02", "57P03": // crash_shutdown, cannot_connect_now
		return false
	case "57P01": // admin_shutdown: a shutdown, or pg_terminate_backend
		if bytes.Contains(last, []byte("\x00Rsecure_read\x00")) { // secure_read raises it only on postmaster death
			return false
		}
	default:
		return true
	}
	// The message is the same for both. In a shutdown, the node soon reports that it no longer serves, or its link
	// ends.
	for end := time.Now().Add(terminateProbeWindow); time.Now().Before(end) && ctx.Err() == nil; time.Sleep(minPollInterval) {
		if !g.withTable(func(t *routingTable) bool { return t.stillServes(to) }) {
			return false
		}
	}
	return true
}
