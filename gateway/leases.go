// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"io"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/gateway/lease"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// The gateway's end of its leases (PROTOCOL 16.52 to 16.54), on which package lease decides. It has one from each node, renewed
// with every probe and heartbeat of their link. A connection to the primary belongs to the lease under which it began:
//
//  1. The gateway "claims" its backend, so that the node can end that if the gateway is gone.
//  2. While the lease has lapsed, nothing passes in either direction, and clients that may believe in a lock are disconnected.
//     The others wait.
//  3. They go on if the node renews the lease. If it has revoked it, they have lost their server.

// maxClaimsPerLine keeps a line below maxLineBytes.
const maxClaimsPerLine = 100

const msgLeaseLapsed = "the gateway has lost contact with the primary, which may give this session's locks to others"

var startedAt = time.Now()

// leaseClock is monotonic, and needs no system call.
func leaseClock() time.Duration { return time.Since(startedAt) }

// heldLease is a lease from one node. Gateway.mu guards it.
type heldLease struct {
	holder *lease.Holder
	until  atomic.Int64  // that of holder, for the forwarding goroutines
	link   *link         // on which it was last granted
	unsent []claimChange // oldest first
	warned bool          // of its present lapse
}

// isValid reports whether anything may be forwarded now. A nil lease belongs to a server that ends no backend.
func (h *heldLease) isValid() bool { return h == nil || int64(leaseClock()) < h.until.Load() }

// awaitLease waits while the connection's lease has lapsed. It returns false if the connection ends first.
func (s *proxyConn) awaitLease() bool {
	for !s.lease.isValid() {
		if s.interrupted.Load() {
			return false
		}
		time.Sleep(retryDelay)
	}
	return true
}

// leasedWriter writes only under a connection's lease.
type leasedWriter struct {
	to   io.Writer
	conn *proxyConn
}

func (w leasedWriter) Write(b []byte) (int, error) {
	if !w.conn.awaitLease() {
		return 0, io.ErrClosedPipe
	}
	return w.to.Write(b)
}

// takeGrant processes the grant in a node's update, which is zero if the node gives none.
func (g *Gateway) takeGrant(ctx context.Context, l *link, grant lease.Grant) {
	g.mu.Lock()
	defer g.mu.Unlock()
	h := g.leases[l.node]
	if h != nil && !h.holder.Renew(grant) {
		h.until.Store(0)
		delete(g.leases, l.node)
		g.abandonLease(ctx, l.node, h)
		h = nil
	}
	if grant.ID == 0 {
		return
	}
	if h == nil {
		h = &heldLease{holder: lease.NewHolder(grant, leaseClock())}
		g.leases[l.node] = h
	}
	hadLapsed := !h.isValid()
	h.until.Store(int64(h.holder.Until()))
	if hadLapsed {
		h.warned = false
		g.wakeSessions()
	}
	if h.link != l { // the last link may have lost some claims
		h.link = l
		for _, s := range g.connsUnder(h) {
			s.sendClaim()
		}
	}
}

// connsUnder returns the connections that still use a lease. The caller holds g.mu.
func (g *Gateway) connsUnder(h *heldLease) (found []*proxyConn) {
	for _, s := range g.conns {
		if s.lease == h && !s.interrupted.Load() {
			found = append(found, s)
		}
	}
	return found
}

// abandonLease ends the connections of a lease that is over, as if their node had been without a link for too long. The caller holds g.mu.
func (g *Gateway) abandonLease(ctx context.Context, node cluster.NodeName, h *heldLease) {
	if len(g.connsUnder(h)) == 0 {
		return
	}
	ended := g.execute(g.m.Step(NodeTimedOut{Node: node}))
	g.opt.Log.Warn("the primary has taken this gateway for gone: closing the connections to it", "peer", string(node), "sessions", ended)
	running := slices.DeleteFunc(g.orphans[node], func(o orphan) bool { return !o.inTransaction })
	delete(g.orphans, node)
	if len(running) == 0 {
		return
	}
	go func() { // the node lets a statement that has written run to its end
		now, _ := g.askWALProgress(ctx, node, guardRequest{Waiters: true}) // without an answer, all are cancelled
		g.cancelStatements(ctx, node, slices.DeleteFunc(running, func(o orphan) bool { return now.waits(pidOf(o.key)) }))
	}()
}

// watchLeases disconnects the clients that must not outlast a lease, until ctx is done.
func (g *Gateway) watchLeases(ctx context.Context) {
	for poll.Sleep(ctx, untilHeartbeat(time.Now())) {
		g.mu.Lock()
		for node, h := range g.leases {
			if h.holder.Tick(leaseClock()) {
				g.dismissLockHolders(node, h)
			}
		}
		g.mu.Unlock()
	}
}

// dismissLockHolders disconnects the clients that may believe in a lock under a lease. The caller holds g.mu.
func (g *Gateway) dismissLockHolders(node cluster.NodeName, h *heldLease) {
	conns := g.connsUnder(h)
	if len(conns) > 0 && !h.warned {
		h.warned = true
		g.opt.Log.Warn("the primary has not renewed the lease: sessions that may hold a lock end, and the others wait", "peer", string(node))
	}
	for _, s := range conns {
		if s.kept {
			go s.session.dismissIfHoldsLock(s) // that session's lock comes before g.mu
			continue
		}
		_ = s.client.CloseWrite() // nothing is known of a relayed session
		g.abortServerConn(s)
		s.interrupt()
	}
}

// dismissIfHoldsLock ends a session whose client may believe in a lock on this connection. The client is told before the
// server is, which would free the lock.
func (cs *clientSession) dismissIfHoldsLock(s *proxyConn) {
	defer cs.recoverPanic()
	cs.mu.Lock()
	dismisses := cs.attached() && cs.server.proxyConn == s && !cs.failed && cs.believesInLock()
	inDoubt := dismisses && cs.state.InDoubt()
	cs.mu.Unlock()
	if !dismisses {
		return
	}
	code, message := "57P01", msgLeaseLapsed+": connect again"
	if inDoubt {
		code, message = "08007", msgLeaseLapsed+": check whether your change was committed before you retry it"
	}
	_ = cs.raw.SetWriteDeadline(time.Now().Add(flushGrace)) // it may not be reading
	cs.fail(code, message)
	_ = cs.raw.CloseWrite()
	cs.countLoss(true, inDoubt)
	cs.stop()
}

// believesInLock reports whether the client may be acting on a lock without asking the server. One that waits for an answer
// is not taken to act on its transaction's row locks. The caller holds cs.mu.
func (cs *clientSession) believesInLock() bool {
	cs.routines.update()
	hasHadAnswer := !cs.routines.usedSince.IsZero()
	idlesInTransaction := cs.state.InTransaction() && !cs.state.Waiting() && !cs.queued
	return hasHadAnswer && (idlesInTransaction || cs.state.MayHoldAdvisoryLock())
}

// claimByPID claims the backend that has sent this cancel key. The caller holds Gateway.mu.
func (s *proxyConn) claimByPID(cancelKey []byte) {
	s.claim.PID = pidOf(cancelKey)
	s.sendClaim()
}

// claimByPort claims a backend whose login the gateway cannot read. It had started by since, on the node's clock, and this
// connection has had its port ever since. The caller holds Gateway.mu.
func (s *proxyConn) claimByPort(since uint64) {
	own, _ := netip.ParseAddrPort(s.server.LocalAddr().String()) // that of a TCP socket is valid
	s.claim.From, s.claim.StartedBy = netip.AddrPortFrom(own.Addr().Unmap().WithZone(""), sourcePort(s.server)), since
	s.sendClaim()
}

// sendClaim tells the node of the connection's backend, if that is known.
func (s *proxyConn) sendClaim() { s.changeClaim(claimChange{Claim: s.claim}) }

// releaseClaim withdraws that claim. A reset is not sent again if it is lost, so after one the node has to end the backend.
func (s *proxyConn) releaseClaim() {
	s.changeClaim(claimChange{Aborted: s.aborted.Load()})
	s.claim = clientauth.Claim{}
}

func (s *proxyConn) changeClaim(c claimChange) {
	if s.lease == nil || s.claim == (clientauth.Claim{}) {
		return
	}
	c.Conn = lease.Conn(s.id)
	s.lease.unsent = append(s.lease.unsent, c)
	if isRelease := c.Claim == (clientauth.Claim{}); !isRelease { // that can wait for the next line
		notify(s.lease.link.due)
	}
}

// takeClaims returns the messages that bring a link's node up to date. The caller holds g.mu.
func (g *Gateway) takeClaims(l *link) (lines []LinkRequest) {
	h := g.leases[l.node]
	if h == nil || h.link != l {
		return nil
	}
	for changes := range slices.Chunk(h.unsent, maxClaimsPerLine) {
		lines = append(lines, LinkRequest{Claims: &claimReport{Holder: g.holderID, Lease: h.holder.ID(), Changes: changes}})
	}
	h.unsent = nil
	return lines
}
