// SPDX-License-Identifier: Apache-2.0

package gateway

// A link to the primary's node does not show that a client could log in: PostgreSQL has another port, which a firewall may
// close, and the node may block this gateway. So the gateway tells the nodes whether new connections reach the primary. Its
// clients prove that as they log in. While none does, it begins a login itself, and hangs up when it is asked for the password.
// If that works, it looks whether the logins of its clients hang at a later step (loginwatch.go, PROTOCOL 16.50).

import (
	"context"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

const (
	pathCheckInterval = 10 * time.Second
	// pathRecheckInterval applies after a failure, so that the end of an outage is soon known.
	pathRecheckInterval = 2 * time.Second
	// pathCheckTimeout is about what a client waits. An overloaded server that answers within it is no failure.
	pathCheckTimeout = 10 * time.Second
	// failuresToDistrust is how many checks of one primary must fail in a row. A single one may have met its crash.
	failuresToDistrust = 2
	maxFailureBytes    = 200 // so that the statistics stay below maxStatsBytes
)

// pathCheck is what the gateway knows of the way of a new client to the primary. Gateway.mu guards it.
type pathCheck struct {
	port     int    // on which clients of the primary arrive
	logins   uint64 // of clients of the primary, to which a server has responded
	failure  string // what a client would be told; empty: nothing is known to be wrong
	failedAt time.Time
	// unreachable is the primary, if the failure is that of TCP's handshake with it. That node may then hand over.
	unreachable cluster.NodeName

	server   cluster.NodeName // the primary at the last check; empty: there was none
	failures int              // of checks in a row that began with that primary
}

// record takes the result of a check that began at some time. The first of several failures counts.
func (p *pathCheck) record(failure string, began time.Time) {
	if p.failure == "" {
		p.failedAt = began
	}
	p.failure = strings.ToValidUTF8(failure[:min(len(failure), maxFailureBytes)], "")
}

// countAgainst notes which primary the last result is about. A new primary is not blamed for the outage before it.
func (p *pathCheck) countAgainst(server cluster.NodeName) {
	if p.failure == "" || server != p.server {
		p.server, p.failures = server, 0
	}
	if p.failure != "" {
		p.failures++
	}
}

// PathFailure returns what a new client is told although there is a primary, or "" if it is not known to fail.
func (g *Gateway) PathFailure() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	to, hasPrimary := g.m.primary()
	if !hasPrimary || to.Node != g.path.server || g.path.failures < failuresToDistrust {
		return ""
	}
	return g.path.failure
}

func (p *pathCheck) report(now time.Time) view.GatewayPath {
	report := view.GatewayPath{Port: p.port, Logins: p.logins, Failure: p.failure, Unreachable: p.unreachable}
	if p.failure != "" {
		report.FailingMS = now.Sub(p.failedAt).Milliseconds()
	}
	return report
}

// watchPath checks the path until ctx is done.
func (g *Gateway) watchPath(ctx context.Context) {
	var logins uint64
	for pause := pathCheckInterval; ; {
		if !poll.Sleep(ctx, pause+untilHeartbeat(time.Now())) {
			return
		}
		logins, pause = g.checkPath(ctx, logins)
	}
}

// checkPath checks the path once, unless the count of completed logins differs from before. It returns the present count,
// and the time until the next check.
func (g *Gateway) checkPath(ctx context.Context, before uint64) (logins uint64, pause time.Duration) {
	began := time.Now()
	logins = g.logins.completedCount()
	g.mu.Lock()
	to, hasPrimary := g.m.primary()
	isBlocked := g.m.blockedReason() != ""
	isNewPrimary := g.path.server != "" && g.path.server != to.Node
	g.mu.Unlock()

	failure, unreachable := "", cluster.NodeName("")
	switch {
	case logins != before: // a client has logged in, which proves the path
	case !hasPrimary && isBlocked:
		failure = g.noServerMessage(ctx, reasonBlocked)
	case !hasPrimary:
		failure = g.foundNoServer(reasonNoPrimary)
	default:
		failure, unreachable = g.beginLoginAt(ctx, to)
	}
	// Logins that have waited during another failure, or for another primary, say nothing about the time after it.
	if failure != "" || isNewPrimary {
		g.logins.forget()
	}
	hangsSince := g.logins.hangsSince(began)
	if began.Sub(hangsSince) >= pathCheckTimeout {
		failure, began = "logins begin, but the server completes none", hangsSince
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.path.record(failure, began)
	g.path.countAgainst(to.Node)
	if hasPrimary && g.path.failures == failuresToDistrust { // once for each outage; the lack of a primary has its own line
		g.opt.Log.Warn("new clients cannot connect to the primary", "peer", to.Node, "reason", g.path.failure)
	}
	g.path.unreachable = unreachable
	if failure != "" {
		return logins, pathRecheckInterval
	}
	return logins, pathCheckInterval
}

// beginLoginAt returns what a client of this server would be told in place of a request for its password, or "". If there is not
// even a connection, it also returns the server's node.
func (g *Gateway) beginLoginAt(ctx context.Context, to Target) (failure string, unreachable cluster.NodeName) {
	ctx, cancel := context.WithTimeout(ctx, pathCheckTimeout)
	defer cancel()
	c, _, err := to.dial(ctx)
	if err != nil {
		return fmt.Sprintf("%s (%v)", g.foundNoServer(reasonUnreachable), err), to.Node
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	err = clientauth.Probe(c)
	switch {
	case err == nil:
		return "", ""
	case ctx.Err() != nil:
		return "the server does not answer within " + pathCheckTimeout.String(), ""
	}
	return err.Error(), ""
}

// portOf returns the port of a TCP listener, or zero.
func portOf(ln net.Listener) int {
	address, isTCP := ln.Addr().(*net.TCPAddr)
	if !isTCP {
		return 0
	}
	return address.Port
}
