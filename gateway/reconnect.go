// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// Resumes a session on the next server, without involving its client. It ends instead if the client could come to harm
// by not noticing: if commits or unlogged rows may be lost, if it may have state that the server lacks, or if settings differ.
//
// The "verdict" on the loss of the old server may have messages to send again. For an unanswered autocommit query it
// has a "proof" instead: an EXPLAIN by which the next server shows whether the query can have written. The verdict is
// then still open, and is completed here.

// reconnect logs in at the next server, restores the session state there, and resends the messages that are safe to
// retry.
func (cs *clientSession) reconnect(ctx context.Context, v pgsession.Verdict) {
	defer cs.recoverPanic()
	// Again has the messages to resend.
	retries := v.Again != nil || v.Proof != nil
	cs.mu.Lock()
	cs.retrying = retries
	cs.mu.Unlock()
	b, onlyReads, err := cs.resume(ctx, v.Proof)
	cs.mu.Lock()
	cs.state.Resumed()
	cs.dropLockSpare() // it is the session's backend now, or of no more use
	cs.retrying = false
	if cs.cancelPending && retries {
		err = errCancelled
	}
	checked := v.Proof != nil
	if err == nil && checked {
		v = cs.state.ReadChecked(onlyReads)
	}
	cs.mu.Unlock()
	if err != nil {
		cs.failResume(ctx, err, checked)
	}
	if err != nil || (checked && v.Again == nil) { // an error of ours changes the session, so it is restored again
		if b != nil {
			cs.g.unregister(b.proxyConn)
			b.closeServer()
		}
		// The client gets its error, and the session stays without a server until its next message.
		if err == nil && cs.tell(v) {
			cs.awaitClient()
		}
		return
	}
	if checked {
		cs.countVerdict(v)
	}
	if len(v.Again) > 0 {
		// GuardStale makes the use of a prepared statement fail if that no longer fits its tables on this server.
		b.send(cs.state.GuardStale(v.Again, !checked))
	}
	cs.attachBackend(ctx, b)
}

// resume logs in and restores the session. A reader tries again if its new standby is elected or stops meanwhile.
// After another loss of the server, any session does, but only once: it might have caused that.
func (cs *clientSession) resume(ctx context.Context, proof []byte) (b *backend, onlyReads bool, err error) {
	for limit, first := time.Now().Add(cs.g.opt.Wait), true; ; first = false {
		b, err = cs.loginAgain(ctx)
		if err != nil {
			return nil, false, err
		}
		onlyReads, err = cs.restoreState(b, proof)
		lost := first && isServerLoss(err)
		retries := lost || (err != nil && time.Now().Before(limit) && cs.g.hasClosed(ctx, b.to))
		hasLocks := b.spare != nil && b.spare.locks != nil // they end with this backend, and the client must hear that at once
		if !retries || hasLocks {
			return b, onlyReads, err
		}
		cs.g.unregister(b.proxyConn)
		b.closeServer()
	}
}

// isServerLoss reports whether a server has ended a connection, or the gateway has because that server was replaced.
func isServerLoss(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, os.ErrDeadlineExceeded)
}

func (cs *clientSession) loginAgain(ctx context.Context) (*backend, error) {
	return cs.loginAtServer(ctx, min(reauthTimeout, cs.g.opt.Wait), func(c net.Conn) (*pgsession.Server, error) { return cs.client.Reauthenticate(ctx, c) })
}

// awaitTurn returns when the session may be restored on a server where it has logged in. That may take long, so a round trip
// then shows that the backend is still there. After an error, nothing of the session has been sent, and the turn has ended.
func (cs *clientSession) awaitTurn(b *backend) error {
	cs.mu.Lock()
	since := cs.queuedAt
	if cs.state.GoesFirst() { // all others wait for it
		since = time.Time{}
	}
	cs.mu.Unlock()
	b.turn = cs.g.queuesAt(b.to).resumes.await(since, databaseOf(cs.client))
	b.turn.mayLapse() // preparing a statement takes locks
	defer closeAfter(b.proxyConn, reauthTimeout)()
	err := cs.checkPresent()
	if err == nil {
		err = b.CheckCommits() // asks whether the session's commits wait for standbys there
	}
	if err != nil {
		b.turn.end()
		return err
	}
	cs.g.noteAdvance(cs.port)
	return nil
}

var errCancelled = errors.New("the client has cancelled meanwhile")

const msgNotResumed = "the server has restarted, changed or become unreachable, and this session cannot be resumed: "

// failResume ends a session that could not be resumed. undecided means that its verdict is still open.
func (cs *clientSession) failResume(ctx context.Context, err error, undecided bool) {
	defer cs.stop()
	cs.g.opt.Log.Info("could not resume a session on the new primary", "reason", err.Error())
	if cs.port == ToPrimary {
		cs.g.countEnded(undecided)
	}
	code, why := "57P01", msgNotResumed+err.Error()
	switch {
	case undecided, errors.Is(err, pgsession.ErrCommandInDoubt), errors.Is(err, pgsession.ErrActedOutside):
		code, why = "08007", why+": check whether your change was committed before you retry it"
	case errors.Is(err, errCancelled):
		code = codeQueryCanceled
	case ctx.Err() != nil: // the wait for a server was cut short
		why = msgShuttingDown
	case errors.Is(err, rejectReason(reasonNoPrimary)):
		code, why = codeCannotConnectNow, cs.g.noPrimaryMessage()
	}
	cs.fail(code, why)
}

var (
	errCommitsMayBeLost = errors.New("this change of primary may have lost acknowledged commits")
	errNoHandover       = errors.New("it has lowered synchronous_commit, and its server is not known to have handed over all commits")
)

// checkCommitsKept fails if a new server may lack commits that the session has been told of.
func (cs *clientSession) checkCommitsKept(b *backend) error {
	handedOver := cs.g.hasHandedOver(cs.lastRun)
	switch {
	case b.to.mayLackCommitsOf(cs.lastTarget):
		return errCommitsMayBeLost
	case cs.state.NeedsHandover() && !handedOver:
		return errNoHandover
	// A role or a database may lower synchronous_commit too, which Replay looks for. That has lost nothing either if the
	// session comes from a standby, or goes to one without a change of primary.
	case handedOver, cs.lastTarget.reads, b.to.reads && b.to.epoch == cs.lastTarget.epoch:
		b.AllowWeakCommits()
	}
	return nil
}

// restoreState replays the session state on a new backend, compares the reported parameters, and ends the session's turn.
// cs.busy keeps the state from changing meanwhile. onlyReads is the result of a proof, if there is one.
func (cs *clientSession) restoreState(b *backend, proof []byte) (onlyReads bool, err error) {
	defer b.turn.end()
	if err := cmp.Or(cs.checkCommitsKept(b), cs.checkLocks(b)); err != nil {
		return false, err
	}
	// The functions that the session has called may have left state in it which this server would lack.
	if err := cs.routines.checkResume(b); err != nil {
		return false, err
	}
	if err := cs.routines.checkUnlogged(b.to); err != nil {
		return false, err
	}
	defer closeAfter(b.proxyConn, reauthTimeout)() // only now, because the catalog has a queue of its own
	// A survey reads the WAL position from which an unanswered commit would be searched. It cannot run once Replay has
	// opened the client's transaction.
	if cs.port == ToPrimary && cs.g.tracesCommits(b.to) {
		if err := cs.state.SurveyResumed(b.Server); err != nil {
			return false, err
		}
	}
	if err := cs.state.Replay(b.Server); err != nil {
		return false, err
	}
	// A session with LISTEN must not go on if it may have missed a notification.
	if err := cs.state.CheckListener(b.Server, func(xids []uint64) bool { return cs.g.nodeOwns(b.to, xids) }); err != nil {
		return false, err
	}
	toClient, differs := cs.state.CompareParameters(b.Reported)
	if differs != "" {
		return false, errors.New("the new server has a different " + differs)
	}
	cs.g.noteAdvance(cs.port)
	if _, err := cs.client.Write(toClient); err != nil || proof == nil {
		return false, err
	}
	return pgsession.ProveRead(b.Server, proof)
}

// nodeOwns reports whether a server's node has committed all of these transactions itself.
func (g *Gateway) nodeOwns(at Target, xids []uint64) bool {
	g.mu.Lock()
	l := g.links[at.Link]
	g.mu.Unlock()
	return g.lookupOn(g.linkCtx, l, LoginLookup{XIDs: xids}, 2*lookupTimeout).OwnsXIDs
}
