// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/gateway/lease"
	"github.com/pgquorum/pgquorum/internal/lookup"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// The gateway's end of its "links": one TLS connection to the PID 1 of each node, authenticated by the gateway key. A
// node sends updates on it: its role, its epoch (the number of the primary's term) and the other members, to which the
// gateway then links too. The gateway sends statistics and "probes". A probe is a sequence number that the node repeats
// in its next update, which proves that update to be newer than the probe. What a node has reported is void when its
// link ends.

const (
	linkDialTimeout      = time.Second
	handshakeTimeout     = 2 * time.Second // for the TLS handshake
	minRedialDelay       = 20 * time.Millisecond
	maxRedialDelay       = 500 * time.Millisecond
	redialShare          = 10               // a node that restarts is found at most a tenth later than it could be
	unlinkedWarnDelay    = 10 * time.Second // a node may take this long to start before a missing link is logged
	clusterReportTimeout = 30 * time.Second // and this long to report its cluster before the others decide without it
	unlinkedWarnInterval = time.Minute
	maxUnlinked          = 10 * time.Second // then sessions on that node are reset
)

// errLoopback rejects a node whose Postgres would see every client at a loopback address. The official image's
// pg_hba.conf trusts those addresses.
var errLoopback = errors.New("its name resolves to a loopback address, which pg_hba.conf may trust without a password: " +
	"use the address of its machine in PGQUORUM_PEERS")

// maintainLink keeps a link to a node up, redialling with backoff, until ctx is done.
func (g *Gateway) maintainLink(ctx context.Context, n Node) {
	var names lookup.Dialer
	since, warned := time.Now(), time.Time{}
	for away := false; ctx.Err() == nil; {
		began := time.Now()
		c, err := g.dialNode(ctx, &names, n)
		if err == nil {
			g.opt.Log.Info("linked to a node", "peer", string(n.Name))
			g.cancelOrphans(ctx, n.Name) // the statements of sessions that were reset while there was no link
			err = g.runLink(ctx, n, c)
			if ctx.Err() == nil {
				g.opt.Log.Info("lost the link to a node", "peer", string(n.Name), "reason", err.Error())
			}
			since, warned, away = time.Now(), time.Time{}, false
			began = since
		} else if ctx.Err() == nil {
			reason := describeDialError(n, err)
			g.mu.Lock()
			g.linkErrors[n.Name] = reason
			g.mu.Unlock()
			if now := time.Now(); now.Sub(since) > unlinkedWarnDelay && now.Sub(warned) > unlinkedWarnInterval {
				g.opt.Log.Warn("no link to a node", "peer", string(n.Name), "reason", reason)
				warned = now
			}
			// Sessions normally end when some node reports a later epoch. There may be no node left to do that, so
			// they also end after a time without a link (PROTOCOL 16.5).
			if !away && time.Since(since) > min(g.opt.Wait, maxUnlinked) {
				away = true
				g.handleNodeEvent(NodeTimedOut{Node: n.Name})
			}
			if time.Since(since) > clusterReportTimeout {
				g.handleNodeEvent(NodeKnown{Node: n.Name, Silent: true})
			}
		}
		pause := min(max(minRedialDelay, time.Since(since)/redialShare), maxRedialDelay)
		poll.Sleep(ctx, pause-time.Since(began)) // a silent old address must not make dials rarer
	}
}

func (g *Gateway) dialNode(ctx context.Context, names *lookup.Dialer, n Node) (c *tls.Conn, err error) {
	err = names.DialAny(ctx, [][]string{g.directory.addresses(n)}, linkDialTimeout, func(raw net.Conn) (err error) {
		c, err = g.authenticateNode(ctx, raw, n)
		return err
	})
	return c, err
}

func (g *Gateway) authenticateNode(ctx context.Context, raw net.Conn, n Node) (*tls.Conn, error) {
	if g.directory.avoids(raw.RemoteAddr().String()) {
		_ = raw.Close()
		return nil, errReplaced
	}
	if raw.RemoteAddr().(*net.TCPAddr).IP.IsLoopback() && !g.opt.Loopback {
		_ = raw.Close()
		return nil, errLoopback
	}
	conf := g.opt.TLS(n.Name)
	conf.NextProtos = []string{Protocol}
	c := tls.Client(raw, conf)
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err := c.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return c, nil
}

// describeDialError describes a failed dial, with the fix if the cause is a setting.
func describeDialError(n Node, err error) string {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Sprintf("%s has another PGQUORUM_GATEWAY_KEY than this gateway, or none: give both the same", n.Name)
	}
	return err.Error()
}

// runLink receives a node's updates and sends it probes. It returns the error that ended the link.
func (g *Gateway) runLink(ctx context.Context, n Node, c *tls.Conn) error {
	// Not c.Close: it would block on an unresponsive peer.
	defer context.AfterFunc(ctx, func() { _ = c.NetConn().Close() })()
	host, _, err := net.SplitHostPort(c.RemoteAddr().String())
	if err != nil {
		return err
	}
	l := &link{node: n.Name, conn: c, due: make(chan struct{}, 1), ended: make(chan struct{})}
	id := g.addLink(n.Name, host, l)
	defer g.removeLink(n.Name, id)
	defer close(l.ended)
	defer func() { _ = c.Close() }()
	go func() {
		if g.sendProbes(c, l) != nil {
			_ = c.Close() // the reader reports the error
		}
	}()
	var nodes []Node
	var keys uint64
	since := time.Now()
	defer g.directory.unlinked(n.Name)
	n.Address = c.RemoteAddr().String()
	tunnels := &tunnelRoute{n.Address, func() *tls.Config { return g.opt.TLS(n.Name) }}
	var replaced error
	err = readLines(&idleTimeoutReader{conn: c}, func(m NodeUpdate, _ int) {
		if m.Login != nil {
			g.deliverLoginInfo(l, *m.Login)
			return
		}
		if m.Find != nil { // the node asks which client a backend serves
			_ = writeLine(c, LinkRequest{Found: g.findClient(n.Name, m.Find.Backend)}) // the next probe notices a failure
			return
		}
		// The link ends if the cluster has removed this node's volume.
		if replaced = cmp.Or(replaced, g.directory.observe(n, &m)); replaced != nil {
			_ = c.NetConn().Close()
			return
		}
		if m.nodeBaseline != supportedNode {
			m.Shut = nodeTooOld
		}
		l.requiresHBA.Store(m.RequiresHBA)
		for _, c := range m.Cancels {
			g.onRelayedCancel(ctx, l, c)
		}
		if m.Keys != keys { // a key rotation has advanced, so the certificate for clients may have changed
			keys = m.Keys
			g.dropCertificate()
		}
		if len(m.Nodes) > 0 {
			nodes = m.Nodes
			g.addNodes(nodes)
		}
		if m.Tunnel {
			m.tunnels = tunnels
		}
		g.takeGrant(ctx, l, m.Lease) // before the update lets a connection begin
		g.exposure.learn(m)
		g.clientSockets.learn(m) // Postgres' TCP settings, for the clients' connections
		g.followListening(m)
		g.handleNodeEvent(UpdateReceived{Node: n.Name, Link: id, News: m})
		if m.Writes && nodes != nil && g.trustsNodeList(n.Name) { // only the primary is sure to know of removals
			g.removeNodes(nodes)
		}
		if m.Cluster == "" && time.Since(since) > clusterReportTimeout {
			g.handleNodeEvent(NodeKnown{Node: n.Name, Silent: true})
		}
	})
	return cmp.Or(replaced, err)
}

// link is the gateway's end of a link to a node.
type link struct {
	node     cluster.NodeName
	conn     net.Conn
	probe    uint64          // the latest probe
	statsDue bool            // the node is waiting for the gateway's statistics
	pending  pendingMoves    // the sessions that a switchover still waits for, as last reported
	cancels  []RelayedCancel // CancelRequests to or from other gateways, for the next message
	due      chan struct{}   // signalled when a message is due
	ended    chan struct{}   // closed with the link

	requiresHBA atomic.Bool // as in the last NodeUpdate

	screenTurns   [maxScreens]sync.Mutex // limit the concurrent calls of askScreen
	wal, position sharedLookup           // see Gateway.poll
	waiters       sharedLookup           // likewise
	queues        serverQueues           // of the gateway's own work for the node's Postgres
}

func (g *Gateway) addLink(n cluster.NodeName, host string, l *link) uint64 {
	g.mu.Lock()
	g.lastLink++
	id := g.lastLink
	g.links[id] = l
	delete(g.linkErrors, n)
	g.mu.Unlock()
	g.handleNodeEvent(LinkUp{Node: n, Link: id, Host: host})
	return id
}

func (g *Gateway) removeLink(n cluster.NodeName, id uint64) {
	g.mu.Lock()
	delete(g.links, id)
	g.mu.Unlock()
	g.handleNodeEvent(LinkDown{Node: n, Link: id})
}

// sendProbes sends a node probes as they are due, and the gateway's statistics at each heartbeat.
func (g *Gateway) sendProbes(c net.Conn, l *link) error {
	for heartbeat := true; ; {
		g.mu.Lock()
		q := LinkRequest{Ask: l.probe, Cancel: l.nextCancel(), Lease: lease.Request{Holder: g.holderID, Sent: leaseClock()}}
		claims := g.takeClaims(l)
		report := heartbeat || l.statsDue
		l.statsDue, q.Unprepared = false, report && g.unprepared() // Unprepared: a switchover has to wait for us
		if report {
			l.pending = g.pendingMoves(l.node)
			q.Pending, q.Progress = l.pending, handoverProgress{Step: g.drainStep(), Movers: g.movers.own}
		}
		g.mu.Unlock()
		if report {
			q.Self, q.gatewayBaseline, q.KnowsTunnels = g.stats(), supportedGateway, true
		}
		for _, line := range append(claims, q) {
			if err := writeLine(c, line); err != nil {
				return err
			}
		}
		beat := time.After(untilHeartbeat(time.Now()))
		if !heartbeat { // the node reads no faster, so a crowd's probes would queue up there, ahead of lookups
			time.Sleep(minPollInterval)
		}
		select {
		case <-l.ended:
			return nil
		case <-l.due:
			heartbeat = false
		case <-beat:
			heartbeat = true
		}
	}
}

// addNodes starts a link loop for each new node.
func (g *Gateway) addNodes(nodes []Node) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, n := range nodes {
		if g.linkCancels[n.Name] == nil {
			ctx, cancel := context.WithCancel(g.linkCtx)
			g.linkCancels[n.Name] = cancel
			g.execute(g.m.Step(NodeKnown{Node: n.Name}))
			g.linkLoops.Go(func() { g.maintainLink(ctx, n) })
		}
	}
}

// removeNodes drops every node that is not in the list.
func (g *Gateway) removeNodes(nodes []Node) {
	var gone []cluster.NodeName
	g.mu.Lock()
	for name, cancel := range g.linkCancels {
		if !slices.ContainsFunc(nodes, func(n Node) bool { return n.Name == name }) {
			cancel()
			delete(g.linkCancels, name)
			delete(g.linkErrors, name)
			g.directory.forget(name)
			delete(g.orphans, name)
			delete(g.leases, name)
			gone = append(gone, name)
		}
	}
	g.mu.Unlock()
	for _, name := range gone {
		g.handleNodeEvent(NodeRemoved{Node: name})
	}
}

// trustsNodeList reports whether n is the primary, or no cluster is chosen yet.
func (g *Gateway) trustsNodeList(n cluster.NodeName) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	to, _ := g.m.primary()
	return to.Node == n || g.m.chosen == ""
}
