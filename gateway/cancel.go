// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// Cancels statements of kept sessions, which outlive their backends. Such a client has a cancel key of the gateway's,
// so its CancelRequest is sent on with the key of the present backend. The gateway also cancels on its own: a backend
// that it had to give up while its node was unreachable may still be running a statement.

// forwardCancel forwards a CancelRequest to the backend that runs the session's statement. A statement that is still
// queued for a primary is dropped.
func (g *Gateway) forwardCancel(ctx context.Context, key []byte) {
	g.mu.Lock()
	cs := g.sessions[string(key)]
	g.mu.Unlock()
	if cs == nil {
		g.relayCancel(ctx, key) // the session may be another gateway's
		return
	}
	cs.cancel(ctx)
}

// cancel drops the message that waits for a primary, if there is one, and has the server cancel a running statement.
func (cs *clientSession) cancel(ctx context.Context) {
	cs.mu.Lock()
	// Messages that are held back for a moment go first. There may be nothing left to cancel afterwards.
	if !cs.pause.delayCancel(cs) {
		cs.mu.Unlock()
		return
	}
	b, runs := cs.server, cs.state.Waiting()
	cs.state.Cancel()
	cs.cancelPending = cs.cancelPending || cs.queued || cs.retrying
	notify(cs.wake)
	if b == nil || !runs {
		cs.mu.Unlock()
		return
	}
	done := make(chan struct{})
	c := pendingCancel{cs: cs, server: b, mayHitCommit: cs.guarded && cs.state.InDoubt(), release: sync.OnceFunc(func() { close(done) })}
	cs.mu.Unlock()
	go func() { // a starved server may act on it long after the client has stopped waiting
		defer c.release()
		defer cs.recoverPanic()
		c.deliver(ctx)
	}()
	select {
	case <-done:
	case <-time.After(2 * serverDialTimeout):
	}
}

const (
	// withheldCancelPause is the time between two looks at a backend whose client has gone.
	withheldCancelPause = 100 * time.Millisecond

	msgStillCommitting = "the statement cannot be cancelled, because its commit waits for a standby. The change is not visible yet, " +
		"and will either take effect or be undone by a failover: retry it only if it does no harm twice"
)

// pendingCancel is a client's CancelRequest on its way to a backend. If that waits for its standbys, the request would
// undo nothing, and only show everybody a commit that a failover could lose. So it is withheld for as long as that wait
// lasts (PROTOCOL 16.26.b).
type pendingCancel struct {
	cs           *clientSession
	server       *backend
	mayHitCommit bool
	release      func() // ends the request's connection, after which the client may send its next statement
}

func (c pendingCancel) deliver(ctx context.Context) {
	cs, b := c.cs, c.server
	if c.mayHitCommit && !c.awaitCommit(ctx) {
		return
	}
	cs.mu.Lock()
	if c.isAnswered() { // the request would hit a later statement
		cs.mu.Unlock()
		return
	}
	// The wait may begin at any moment, so commits are doubted until the request has been delivered.
	delivered := func() {}
	if cs.server == b {
		delivered = cs.state.CancelSent()
	}
	cs.mu.Unlock()
	_ = sendCancel(ctx, b.to, b.Key, b.Encrypted(), authTimeout) // a CancelRequest has no response
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delivered()
}

// isAnswered reports whether the cancelled statement has ended. One whose client has left may still run. The caller holds
// the session's lock.
func (c pendingCancel) isAnswered() bool {
	return c.cs.server == c.server && !c.cs.state.AwaitsCancel()
}

// awaitCommit waits while the backend's commit is not replicated, and reports whether the request is still due. It is so even
// after the client was told that this takes too long, since a procedure or a pipeline goes on after a commit.
func (c pendingCancel) awaitCommit(ctx context.Context) (due bool) {
	cs, to := c.cs, c.server.to
	limit, told := time.Now().Add(time.Duration(cs.g.cancelledCommitWait.Load())), false
	var end cluster.LSN // covers the commit; with remote_apply, its wait outlasts its replication
	for waits := false; ctx.Err() == nil; {
		// Without any answer the request is sent: a node that is slow must not keep a statement running.
		if now, err := cs.g.askWALProgress(ctx, to.Node, guardRequest{Waiters: true}); err == nil {
			end = cmp.Or(end, now.Flushed)
			waits = now.waits(c.server.pid()) && now.Replicated < end
		}
		cs.mu.Lock()
		answered, attached := c.isAnswered(), cs.server == c.server
		cs.mu.Unlock()
		switch {
		case !waits:
			return true
		case answered || cs.g.isObsolete(to):
			return false
		case told || !attached:
			time.Sleep(withheldCancelPause)
		case time.Now().After(limit):
			told = true
			cs.failUnreplicated(msgStillCommitting)
			c.release()
		}
	}
	return false
}

// orphan is a backend whose session the gateway ended while its node was unreachable. It may still run a statement.
type orphan struct {
	to        Target
	key       []byte
	encrypted bool

	inTransaction bool // otherwise it is known to be idle
}

// abortServerConn resets the connection to an unreachable server, and records its backend as an orphan. The caller
// holds g.mu.
func (g *Gateway) abortServerConn(s *proxyConn) {
	_ = s.server.SetLinger(0) // otherwise the kernel keeps retransmitting after Close
	s.aborted.Store(true)
	if s.cancelKey != nil {
		g.orphans[s.to.Node] = append(g.orphans[s.to.Node], orphan{s.to, s.cancelKey, s.encrypted, s.session.inTransaction.Load()})
	}
}

// cancelOrphans cancels the orphans' statements on a node that is reachable again, before any client is routed there. A
// client that got 08007 checks whether its change committed, so the change must not commit later (PROTOCOL 16.5).
func (g *Gateway) cancelOrphans(ctx context.Context, n cluster.NodeName) {
	g.mu.Lock()
	all := g.orphans[n]
	delete(g.orphans, n)
	g.mu.Unlock()
	g.cancelStatements(ctx, n, all) // the node cannot be asked yet which of them wait for their standbys
}

func (g *Gateway) cancelStatements(ctx context.Context, n cluster.NodeName, all []orphan) {
	for missed := 0; len(all) > 0; {
		// The request may end a commit's wait.
		g.exposure.report(termOf(all[0].to))
		err := sendCancel(ctx, all[0].to, all[0].key, all[0].encrypted, serverDialTimeout)
		switch {
		case err == nil:
			all = all[1:]
		case errors.Is(err, syscall.ECONNREFUSED): // their server is down
			return
		default:
			missed++
			if missed == maxCancelAttempts {
				g.opt.Log.Warn("could not cancel statements of abandoned sessions", "peer", string(n), "err", err)
				return
			}
		}
	}
}

// maxCancelAttempts allows for packet loss on a network that has just recovered. It is small because the node's address
// may have changed.
const maxCancelAttempts = 3

// sendCancel sends a CancelRequest, and waits until the server has processed it. The key of an encrypted session is
// sent encrypted.
func sendCancel(ctx context.Context, to Target, key []byte, encrypted bool, wait time.Duration) error {
	c, err := to.dialOnce(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(serverDialTimeout))
	if encrypted {
		secure, err := pgsession.StartTLS(ctx, c)
		if err != nil {
			return err
		}
		c = secure
	}
	m := binary.BigEndian.AppendUint32(nil, uint32(8+len(key)))
	m = binary.BigEndian.AppendUint32(m, pgsession.CancelRequest)
	if _, err = c.Write(append(m, key...)); err == nil {
		_ = c.SetDeadline(time.Now().Add(wait))
		_, _ = c.Read(make([]byte, 1)) // wait for EOF
	}
	return err
}
