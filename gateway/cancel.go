// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"encoding/binary"
	"errors"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/pgsession"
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
	// A cancel can end a commit's wait for the standbys, so commits are doubted until the request has been delivered.
	delivered, done := cs.state.CancelSent(), make(chan struct{})
	cs.mu.Unlock()
	go func() { // a starved server may act on it long after the client has stopped waiting
		defer close(done)
		_ = sendCancel(ctx, b.to, b.Key, b.Encrypted(), authTimeout) // a CancelRequest has no response
		cs.mu.Lock()
		defer cs.mu.Unlock()
		delivered()
	}()
	select {
	case <-done:
	case <-time.After(2 * serverDialTimeout):
	}
}

// orphan is a backend whose session the gateway ended while its node was unreachable. It may still run a statement.
type orphan struct {
	to        Target
	key       []byte
	encrypted bool
}

// abortServerConn resets the connection to an unreachable server, and records its backend as an orphan. The caller
// holds g.mu.
func (g *Gateway) abortServerConn(s *proxyConn) {
	_ = s.server.SetLinger(0) // otherwise the kernel keeps retransmitting after Close
	if s.cancelKey != nil {
		g.orphans[s.to.Node] = append(g.orphans[s.to.Node], orphan{s.to, s.cancelKey, s.encrypted})
	}
}

// cancelOrphans cancels the orphans' statements on a node that is reachable again, before any client is routed there. A
// client that got 08007 checks whether its change committed, so the change must not commit later (PROTOCOL 16.5).
func (g *Gateway) cancelOrphans(ctx context.Context, n cluster.NodeName) {
	g.mu.Lock()
	all := g.orphans[n]
	delete(g.orphans, n)
	g.mu.Unlock()
	for missed := 0; len(all) > 0; {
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
