// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	mathrand "math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/gateway/lease"
	"github.com/pgquorum/pgquorum/internal/connlimit"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// Gateway has the sockets, goroutines and clocks around Machine, which decides where clients go. It has a link to each
// node, on which the node reports whether it serves and in which epoch; each change of primary increments that number.
// Reports and arriving clients are the machine's events, and execute carries out its actions.
//
// A "kept" session is parsed, and stays connected when the primary changes; a "relayed" connection is only copied. A
// "reader" is a client of the read port. A "spare" is a kept session's second login, at a standby that may be promoted.
// Before a switchover the primary "drains": open transactions finish, and others wait.

// Node is a cluster member and the address of its PID 1.
type Node struct {
	Name    cluster.NodeName `json:"name"`
	Address string           `json:"address"` // host:port; resolved at every dial
}

// Options configure a Gateway.
type Options struct {
	Name  string // shown in the nodes' status
	Nodes []Node
	TLS   func(cluster.NodeName) *tls.Config // for a link to a node
	Wait  time.Duration                      // how long a new client waits for a server; see Gateway.Wait
	Log   *slog.Logger

	Version, Postgres, Machine string // for the nodes' status; see view.Gateway

	AddressFile string // keeps the addresses of the nodes across restarts; may be empty

	Key func() string // the fingerprint of its current key, for the nodes; may be nil

	NodeEvents chan struct{} // signalled, without blocking, whenever Primary may have changed; may be nil

	// PassesEncryption, if set, tells whether the first port relays a client that asks for encryption. Such clients wait until
	// that is known.
	PassesEncryption func() (yes, known bool)
	// Listening, if set, is told where the server listens, before any client is led there.
	Listening func(clientauth.Listening)
	// Advice, if set, returns what to tell a client that has found no primary, or "". That client has not logged in.
	Advice func(context.Context) string

	MaxLag time.Duration // readers leave a standby whose data is older; zero: never

	Spares bool // keep spares on the likely successors, not only before a switchover

	Outcomes         bool // find out what became of unanswered commits
	DecodableMarkers bool // even if consumers of logical decoding may get the markers for that

	TLSOnly  bool // reject clients without TLS
	HBA      bool // apply pg_hba.conf to the clients' addresses, even if a node does not require it
	Loopback bool // allow nodes at loopback addresses: for tests only
}

// Gateway routes clients to servers by executing the actions of its Machine. It is safe for concurrent use.
type Gateway struct {
	opt        Options
	preStartup *connlimit.Limit // clients without a startup packet or password yet
	maxClients int              // limit for clients past the startup packet

	preAuth *connlimit.Limit // server connections held by unauthenticated clients

	clientSockets *clientSockets
	heardPrimary  atomic.Bool  // see followListening
	degradeTime   atomic.Int64 // as the routing table has it, for those that do not hold mu

	ownCertificate atomic.Pointer[tls.Certificate] // the user's; nil: clients get the cluster's

	trustLostWarning sync.Once

	authDelay  authDelay
	clearances [numPorts]clearances

	holderID lease.HolderID

	mu            sync.Mutex
	m             *Machine
	links         map[uint64]*link
	conns         map[ClientID]*proxyConn
	lastLink      uint64
	lastID        ClientID
	ports         [numPorts]view.GatewayPort
	loggedPrimary Target                                  // the primary that was logged last
	stopped       bool                                    // its links end because it does
	linkErrors    map[cluster.NodeName]string             // why the last dial to a node failed
	linkCancels   map[cluster.NodeName]context.CancelFunc // stops the link loop of each known node
	directory     *directory                              // has its own lock
	leases        map[cluster.NodeName]*heldLease
	linkLoops     sync.WaitGroup  // the link loops
	linkCtx       context.Context // lifetime of the link loops

	sessions        map[string]*clientSession     // kept sessions, by cancel key
	clientTLS       *tls.Config                   // presented to their clients; nil: not fetched yet
	keyChanges      uint64                        // how often clientTLS was dropped for a key rotation
	mockSecret      [32]byte                      // for mock authentication of unknown roles
	orphans         map[cluster.NodeName][]orphan // abandoned backends, to be cancelled
	pendingLookups  map[uint64]pendingLookup      // questions to nodes, by ticket
	earlyLookups    chan struct{}                 // has an element for each that lookupEarly has begun
	lastTicket      uint64
	primaryDraining atomic.Bool // the primary waits for open transactions to finish

	relayedCancels  map[string]chan struct{} // that await their confirmation, by ID
	refusalTLS      *tls.Config              // the last clientTLS
	inspectionDelay atomic.Int64             // the constant, but for tests
	finishTimeout   atomic.Int64             // likewise
	drains          atomic.Uint64            // how often primaryDraining has changed
	preparing       int                      // runs of a drain
	finishing       int                      // those of them in which sessions may still begin transactions
	movers          moverWait
	primarySince    time.Time     // when loggedPrimary appeared
	losses          sessionLosses // since the start
	loggedLosses    sessionLosses
	spares          spareKeeper
	handovers       handoverLog
	heldAt          time.Time           // when a switchover was last known to wait for open transactions
	advancedAt      [numPorts]time.Time // when a server last responded to a login, or to a session in its turn

	path                pathCheck     // whether a new client gets through to the primary
	logins              loginWatch    // whether the logins of real clients complete; it has its own lock
	catalogs            catalogCache  // what each database's functions may do to a session
	commits             commitLookups // questions about unanswered commits
	exposure            exposure      // whether sessions may see a commit that is not replicated
	levelStoredAt       atomic.Int64  // Unix nanoseconds at which a session may last have made a routine that lowers synchronous_commit
	cancelledCommitWait atomic.Int64  // the constant, but for tests
	surveyInterval      atomic.Int64  // likewise
	catalogWait         atomic.Int64  // likewise
}

// New returns a gateway. Run connects it to the nodes.
func New(opt Options) *Gateway {
	preStartup, maxClients := connectionLimits(maxOpenFiles())
	g := &Gateway{opt: opt, preStartup: connlimit.New(preStartup), preAuth: connlimit.New(maxPreAuth), maxClients: maxClients, m: NewMachine(), links: map[uint64]*link{}, conns: map[ClientID]*proxyConn{}}
	g.linkCancels, g.directory = map[cluster.NodeName]context.CancelFunc{}, newDirectory(opt)
	g.linkErrors, g.sessions, g.pendingLookups = map[cluster.NodeName]string{}, map[string]*clientSession{}, map[uint64]pendingLookup{}
	g.orphans, g.relayedCancels = map[cluster.NodeName][]orphan{}, map[string]chan struct{}{}
	g.clientSockets, g.movers.sessions = newClientSockets(), map[*clientSession]bool{}
	g.holderID, g.leases = lease.HolderID(mathrand.Uint64()), map[cluster.NodeName]*heldLease{}
	g.earlyLookups = make(chan struct{}, maxEarlyLookups)
	g.m.maxLag = opt.MaxLag
	g.m.SetStandingSpares(opt.Spares)
	g.spares = spareKeeper{g: g, sets: map[cluster.NodeName]*spareSet{}, times: defaultSpareTimes}
	g.inspectionDelay.Store(int64(inspectionDelay))
	g.finishTimeout.Store(int64(finishTimeout))
	g.cancelledCommitWait.Store(int64(cancelledCommitWait))
	g.surveyInterval.Store(int64(surveyInterval))
	g.catalogWait.Store(int64(catalogWait))
	_, _ = rand.Read(g.mockSecret[:])
	for d, to := range [numPorts]string{ToPrimary: "primary", ToStandby: "standby", Passthrough: "passthrough"} {
		g.ports[d] = view.GatewayPort{Leads: to, Refused: map[string]uint64{}}
	}
	return g
}

// Run serves clients until ctx is done or a listener fails. It then closes the listeners and drains: a relayed
// connection ends once pending responses are delivered, a kept session after its transaction.
func (g *Gateway) Run(ctx context.Context, listeners map[PortKind]net.Listener) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if ln := listeners[ToPrimary]; ln != nil {
		g.mu.Lock()
		g.path.port = portOf(ln)
		g.mu.Unlock()
	}
	var unlink context.CancelFunc
	// Draining needs the links: a transaction continues only while its primary is known to serve.
	g.linkCtx, unlink = context.WithCancel(context.WithoutCancel(ctx))
	g.addNodes(slices.Concat(g.opt.Nodes, g.directory.remembered()))
	g.linkLoops.Go(func() { g.watchLeases(g.linkCtx) })
	defer g.directory.book.Flush()
	var clients sync.WaitGroup
	clients.Go(func() { g.watchPath(ctx) })
	clients.Go(func() { g.clientSockets.run(ctx) })
	for d, ln := range listeners {
		clients.Go(func() { cancel(g.accept(ctx, ln, d, &clients)) })
	}
	<-ctx.Done()
	g.opt.Log.Info("shutting down: sessions end after their transactions")
	for _, ln := range listeners {
		_ = ln.Close()
	}
	clients.Wait()
	g.mu.Lock()
	g.stopped = true
	g.mu.Unlock()
	unlink()
	g.linkLoops.Wait()
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// followListening passes on where the primary listens. A standby counts until there has been one, as in a standby cluster.
func (g *Gateway) followListening(u NodeUpdate) {
	if u.Writes {
		g.heardPrimary.Store(true)
	}
	counts := u.Writes || (u.Reads && !g.heardPrimary.Load())
	if counts && g.opt.Listening != nil {
		g.opt.Listening(u.Listening)
	}
}

// Primary returns the node that new clients are routed to, or "" if they have to wait.
func (g *Gateway) Primary() cluster.NodeName {
	g.mu.Lock()
	defer g.mu.Unlock()
	to, _ := g.m.primary()
	return to.Node
}

// HasServer reports whether clients of any port get a server. In a standby cluster, only readers do.
func (g *Gateway) HasServer() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	_, found := g.m.standby(nil)
	return found
}

// BlockedReason returns which node blocks this gateway and why, or "" if none does.
func (g *Gateway) BlockedReason() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.m.blockedReason()
}

// ClusterMismatch describes which nodes belong to different clusters and how to fix it. It returns "" if all agree.
func (g *Gateway) ClusterMismatch() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.m.clusterMismatch()
}

// LinkErrors returns the last dial error of each unlinked node. It returns "" if all are linked or no dial has failed
// yet.
func (g *Gateway) LinkErrors() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	var all []string
	for _, n := range slices.Sorted(maps.Keys(g.linkErrors)) {
		all = append(all, fmt.Sprintf("no link to %s: %s", n, g.linkErrors[n]))
	}
	return strings.Join(all, "; ")
}

// handleClientEvent feeds a client event to the machine.
func (g *Gateway) handleClientEvent(e Event) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.execute(g.m.Step(e))
}

// handleNodeEvent feeds a node or link event to the machine, and logs routing changes.
func (g *Gateway) handleNodeEvent(e Event) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if u, ok := e.(UpdateReceived); ok && g.m.onlyAnswers(u) { // each login has one, which must not wake all that wait
		g.execute(g.m.Step(e))
		return
	}
	g.wakeSessions()
	defer notify(g.opt.NodeEvents)
	defer g.followPlans()
	blocked, mismatch, ours := g.m.blockedReason(), g.m.clusterMismatch(), g.m.chosen // before the event, to notice changes
	if ended := g.execute(g.m.Step(e)); ended > 0 {
		g.opt.Log.Info("closing the connections to a server that lost its role", "sessions", ended)
	}
	if u, update := e.(UpdateReceived); update {
		g.handovers.learn(u.News.Service, g.m.primaryService())
		g.followDrain()
		g.requestStatsReport()
	}
	if _, linked := e.(LinkUp); linked || len(g.m.nodes) == 0 || g.m.chosen != ours {
		g.clientTLS = nil // the node may have restarted with other names, or in another cluster
	}
	if why := g.m.clusterMismatch(); why != "" && why != mismatch {
		g.opt.Log.Warn("the nodes belong to different clusters", "reason", why)
	}
	if why := g.m.blockedReason(); why != "" && why != blocked {
		g.opt.Log.Warn("a node blocks this gateway", "reason", why)
	}
	switch to, ok := g.m.primary(); {
	case g.stopped:
	case ok && (to.Node != g.loggedPrimary.Node || to.epoch != g.loggedPrimary.epoch):
		g.opt.Log.Info("routing clients to the primary", "peer", string(to.Node), "epoch", uint64(to.epoch))
		g.loggedPrimary, g.primarySince = to, time.Now()
		// Other sessions wait so long for the first of those that have to be resumed before them.
		time.AfterFunc(maxMoverWait, func() {
			g.wakeUnlessMoversAdvance()
			g.logLosses()
		})
	case !ok && g.loggedPrimary.Node != "" && g.m.primaryDraining():
		g.opt.Log.Info("the primary is about to stop: open transactions finish, and new ones wait")
		g.loggedPrimary = Target{}
	case !ok && g.loggedPrimary.Node != "":
		g.opt.Log.Info("no primary available: new clients wait")
		g.loggedPrimary = Target{}
	}
}

// followPlans acts on the changes that nodes announce. The caller holds g.mu.
func (g *Gateway) followPlans() {
	if g.m.drain() > 0 {
		g.heldAt = time.Now()
	}
	g.degradeTime.Store(int64(g.m.degradeTime()))
	g.spares.review()
	g.reviewReaders()
	g.reviewMovers()
}

// Wait is how long a client waits for a primary. It outlasts the time after which one node of a pair goes on alone
// (PROTOCOL 16.3).
func (g *Gateway) Wait() time.Duration { return g.opt.Wait + time.Duration(g.degradeTime.Load()) }

// patience returns how much longer a client waits whose own time is up. That time does not run while a switchover drains,
// nor for a client in a queue while those ahead of it advance (PROTOCOL 16.3).
func (g *Gateway) patience(d PortKind, inQueue bool) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	left := time.Until(g.heldAt.Add(g.Wait()))
	if inQueue {
		return max(left, time.Until(g.advancedAt[d].Add(g.opt.Wait)))
	}
	return left
}

// noteAdvance keeps the clients in a port's queues waiting.
func (g *Gateway) noteAdvance(d PortKind) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.advancedAt[d] = time.Now()
}

// timeBehindOthers returns for how long a port's queues have advanced since a client has joined one. The time without a
// primary is not part of that.
func (g *Gateway) timeBehindOthers(d PortKind, queuedAt time.Time) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return max(0, min(g.advancedAt[d].Sub(queuedAt), g.advancedAt[d].Sub(g.primarySince)))
}

// execute executes actions without blocking, and returns how many connections it ended. The caller holds g.mu.
func (g *Gateway) execute(actions []Action) (ended int) {
	for _, a := range actions {
		switch a := a.(type) {
		case Probe: // asks a node for a fresh report
			if l := g.links[a.Link]; l != nil {
				l.probe = a.Question
				notify(l.due)
			}
		case Dial:
			if a.To.reads { // the reader may need a connection that a spare takes
				g.spares.giveWay(a.To.Node)
			}
			g.conns[a.Client].sendCommand(a)
		case AbortDial:
			g.conns[a.Client].sendCommand(a)
		case Forward:
			s := g.conns[a.Client]
			if !s.to.reads {
				s.lease = g.leases[s.to.Node]
			}
			s.sendCommand(a)
		case Disconnect:
			if a.Abort {
				g.abortServerConn(g.conns[a.Client])
			}
			g.conns[a.Client].interrupt()
			ended++
		}
	}
	return ended
}

// withTable calls f with the routing table, under g.mu.
func (g *Gateway) withTable(f func(*routingTable) bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return f(&g.m.routingTable)
}

func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // already signalled
	}
}
