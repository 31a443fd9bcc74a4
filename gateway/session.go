// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"fmt"
	"net"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// The life of a "kept" session. The gateway logs in for the client, and tracks the messages in both directions with
// pgsession, so that it can make the same session again on the next server. One goroutine forwards the client's
// messages (frontend.go), and one for each server connection forwards the responses (backend.go). A session that cannot
// be made again is "pinned", and ends with its server like a direct connection.
//
// Locks are taken in this order: failing, mu, Gateway.mu.

const (
	authTimeout          = time.Minute            // for a client's login, like authentication_timeout
	reauthTimeout        = 5 * time.Second        // for the gateway's login on the client's behalf
	terminateProbeWindow = 500 * time.Millisecond // a primary that still serves this long after 57P01 is not shutting down
	drainTimeout         = 8 * time.Second        // for open transactions when the gateway stops
	lookupTimeout        = time.Second            // for a node's response to a login lookup, before the next one is asked
)

var terminate = []byte{'X', 0, 0, 0, 4}

// clientSession is a kept session: the client stays connected when the primary changes (PROTOCOL 16.10).
type clientSession struct {
	g              *Gateway
	port           PortKind
	raw            *net.TCPConn
	client         *pgsession.Client
	loadsLibraries bool                   // as the client says; it can have no spare then
	inTransaction  atomic.Bool            // in a transaction, or awaiting a response
	at             atomic.Pointer[Target] // its server; nil: none until its next message
	pinnedBy       atomic.Pointer[string] // for the statistics, which cannot take mu; nil: nothing
	wake           chan struct{}          // signalled on any change that a queued message may wait for
	failing        sync.Mutex             // held while a response or error is sent, so that a later failure does not overtake it

	mu            sync.Mutex
	state         *pgsession.Session
	server        *backend   // nil: none until the client's next message
	busy          bool       // a backend loss or a reconnect is being handled
	lastTarget    Target     // the most recent server
	lastRun       primaryRun // of that server; zero: it is a standby, or its node does not tell
	conn          *proxyConn // its most recent registration at the gateway
	draining      bool       // the gateway is shutting down
	stopped       bool
	queued        bool // a client message is queued for a primary
	retrying      bool // an unanswered message awaits its retry
	cancelPending bool // the client has cancelled the queued or retried message
	failed        bool // the client was sent a FATAL error
	guarded       bool // see guardsCommits
	finishing     bool // a switchover lets it go on like an open transaction, so that it can release what it holds
	mover         bool // other clients wait for it on the next primary: see movers.go

	inspectionScheduled, inspectionDue bool // see scheduleInspection

	early       earlyInspection                  // the query for its state ahead of a switchover
	reader      readerMove                       // on the read port: whether it is to leave its server
	export      atomic.Pointer[exportedSnapshot] // read without mu; nil: it exports none
	routines    routineWatch                     // finds out whether functions may have left state in it
	catalog     catalogKeeper                    // keeps the knowledge of its database's code current while it writes
	outcomes    commitResolver                   // finds out what became of an unanswered commit
	locks       lockMove                         // takes its advisory locks to the next primary
	pause       forwardPause                     // holds its messages for a moment
	queuedAt    time.Time                        // when a message last began to wait
	silentSince time.Time                        // since when the server has owed a response and sent nothing
}

// serveSession runs a kept session from its startup packet to its end.
func (g *Gateway) serveSession(ctx context.Context, raw *net.TCPConn, d PortKind, first []byte) {
	cs := &clientSession{g: g, port: d, raw: raw, state: pgsession.NewSession(), wake: make(chan struct{}, 1)}
	defer cs.recoverPanic()
	stopCloseOnShutdown := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stopCloseOnShutdown()
	if !cs.readStartup(ctx, first) {
		return
	}
	g.logins.awaitCluster(cs, time.Now())
	defer g.logins.ignore(cs)
	awaitServer := func() { _ = raw.SetDeadline(time.Now().Add(g.Wait() + authTimeout)) } // that may take longer than a login
	awaitServer()
	b, err := cs.loginAtServer(ctx, authTimeout, func(c net.Conn) (*pgsession.Server, error) {
		_ = raw.SetDeadline(time.Now().Add(authTimeout))
		defer awaitServer()
		return g.authenticate(ctx, cs.client, c)
	})
	if err != nil {
		cs.rejectLogin(ctx, err)
		return
	}
	stopCloseOnShutdown()
	_ = raw.SetDeadline(time.Time{})
	// The login alone may pin the session. With a synchronous_commit of its own, a crash may lose its commits, which
	// the client has to notice.
	switch {
	case !cs.client.CanReauthenticate():
		cs.state.Pin(pgsession.PinLogin)
	case !slices.Contains([]string{"", "false", "off", "no", "0"}, strings.ToLower(cs.client.Parameter("replication"))):
		cs.state.Pin(pgsession.PinReplication)
	}
	options := strings.ReplaceAll(cs.client.Parameter("options"), "-", "_")
	if strings.Contains(options, "synchronous_commit") || cs.client.Parameter("synchronous_commit") != "" {
		cs.state.WeakenCommits()
	}
	cs.state.SetParameters(b.Reported)
	cs.state.IdentifyClient(cs.client)
	cs.loadsLibraries = cs.client.LoadsLibraries()
	cs.outcomes.cs = cs
	// A marker is a WAL message by which an unanswered commit is found. This option allows it even where consumers of
	// logical decoding would get it.
	if g.opt.DecodableMarkers {
		cs.state.AllowDecodableMarkers()
	}
	cs.routines.start(cs, b.to)
	cs.catalog.cs = cs
	cs.publishPin()
	g.mu.Lock()
	g.sessions[string(cs.client.CancelKey)] = cs
	g.mu.Unlock()
	defer cs.close()
	defer context.AfterFunc(ctx, cs.drain)()
	cs.attachBackend(ctx, b)
	cs.forwardFrontend(ctx)
}

// attached reports whether the session is running on a server. The caller holds cs.mu.
func (cs *clientSession) attached() bool { return cs.server != nil && !cs.busy && !cs.stopped }

// fail sends the client a FATAL error, unless it has had one. The caller does not hold cs.mu: the write may block.
func (cs *clientSession) fail(code, message string) {
	cs.failing.Lock()
	defer cs.failing.Unlock()
	cs.mu.Lock()
	failed := cs.failed
	cs.failed = true
	cs.mu.Unlock()
	if !failed {
		cs.client.Fail(code, message)
	}
}

// stop interrupts the session from another goroutine.
func (cs *clientSession) stop() {
	cs.mu.Lock()
	cs.stopped = true
	cs.mu.Unlock()
	_ = cs.raw.SetReadDeadline(time.Now())
	_ = cs.raw.SetWriteDeadline(time.Now().Add(flushGrace))
	notify(cs.wake)
}

// close unregisters the session, and closes both connections.
func (cs *clientSession) close() {
	cs.g.mu.Lock()
	delete(cs.g.sessions, string(cs.client.CancelKey))
	// Its spares are its idle second logins at standbys that may be promoted.
	cs.g.spares.retire(cs)
	cs.g.mu.Unlock()
	cs.mu.Lock()
	cs.stopped = true
	cs.setMover(false)
	b, runs := cs.server, cs.state.Waiting()
	cs.mu.Unlock()
	if b != nil {
		cs.g.mu.Lock()
		// The connection is aborted, so that data which is still unsent cannot reach the server later.
		if runs && cs.g.m.nodes[b.to.Node] == nil { // the node is unreachable, and the client gave up first
			cs.g.abortServerConn(b.proxyConn)
		}
		cs.g.mu.Unlock()
		if !cs.client.MidMessage() { // otherwise the server would read Terminate as part of the message
			_, _ = b.Write(terminate)
		}
		b.interrupt()
	}
	defer time.AfterFunc(flushGrace, func() { _ = cs.raw.Close() }).Stop()
	_ = cs.client.Close() // sending close_notify could block for 5 s
}

// recoverPanic confines a panic in session tracking to this session.
func (cs *clientSession) recoverPanic() {
	if defect := recover(); defect != nil {
		cs.g.opt.Log.Error("session closed after an internal gateway error: please report it", "err", fmt.Sprint(defect), "stack", string(debug.Stack()))
		cs.stop()
		_ = cs.raw.Close()
		cs.mu.Lock()
		s := cs.conn
		cs.mu.Unlock()
		if s == nil {
			return
		}
		cs.g.unregister(s)
		if s.server != nil {
			_ = s.server.Close() // it stays set: the session's other goroutine may use it
		}
	}
}
