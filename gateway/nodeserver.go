// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/gateway/lease"
	"github.com/pgquorum/pgquorum/internal/connlimit"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// Runs in the PID 1 of a node, and serves the "links": the connections that gateways make to it. Each has two
// goroutines:
//
//   - sendUpdates reports the node's role at each change and heartbeat, and after a "probe". That is a sequence number
//     of the gateway's, which the update repeats to prove that the role was read afterwards.
//   - readMessages takes probes and statistics, and answers "lookups": questions for a verifier, a WAL position and the
//     like.
//
// PID 1 also renews the primary's lease, so all that a gateway can cause here is limited. A "kept" session is one that
// a gateway resumes on the next primary, and a "spare" its second login, at a standby that may be promoted.

// These limits keep a holder of the gateway key from exhausting the CPU or memory of PID 1 (PROTOCOL 16.1).
const (
	lineCost      = 100 * time.Microsecond // delay for each line, multiplied by the number of links
	byteCost      = 200 * time.Nanosecond  // additional delay per byte of the line
	maxStatsBytes = 2 << 10                // bytes of a line with gateway statistics
	maxStatsPorts = 8                      // ports in those statistics
)

// maxGateways limits the links to one node. A further link evicts an old one from the address that has the most.
const maxGateways = 256

// NodeServer is the node's end of the links to gateways. Set its exported fields before calling Serve.
type NodeServer struct {
	// Shut returns why a gateway at this address must not route clients here, or "". If nil, all may. RequireCheck
	// overrules it.
	Shut func(context.Context, netip.Addr) string
	// Nodes returns all known nodes, including this one. If nil, gateways use their own lists.
	Nodes func() []Node
	// Volumes, if set, returns this node's incarnation, and those that were removed from the cluster.
	Volumes func() (own cluster.Incarnation, removed []cluster.Incarnation)
	// Login looks up a role's credentials. If nil, gateways do not keep sessions.
	Login func(ctx context.Context, user string) (LoginInfo, error)
	// Check applies pg_hba.conf to a gateway's client.
	Check func(context.Context, clientauth.Request) (clientauth.Verdict, error)
	// RequireCheck makes every gateway use Check.
	RequireCheck bool
	// DirectPort, if set, is the real port of a Postgres whose service names a published one.
	DirectPort int
	// Enter, if set, lets a gateway's address into Postgres until leave is called, when its link has ended. With a valid alias,
	// that gateway has to use tunnels, which Postgres sees there.
	Enter func(ctx context.Context, from netip.Addr, knowsTunnels bool) (alias netip.Addr, leave func())
	// Screen keeps the replication role from logging in on a relayed connection.
	Screen func(context.Context, clientauth.Screen) (clientauth.Screening, error)

	// Open, if set, is called when the number of open transactions in kept sessions changes. A gateway that has yet
	// to prepare its sessions for a switchover counts as one.
	Open func(int)
	// Replicated returns the positions of WALProgress. It is set together with Login.
	Replicated func(context.Context) (flushed, replicated cluster.LSN, err error)
	// Guard, if set, helps gateways to keep commits from being seen or reported before they are replicated.
	Guard commitGuard
	// Moves, if set, lets gateways open spares and move readers.
	Moves MoveHost
	// SpareRoom returns how many more standing spares fit, or below zero how many should go. If nil, none fits.
	SpareRoom func(context.Context) (int, error)
	// ReaderLogins, if set, is Moves.KeepsReaders for a gateway that has a certificate of the user's.
	ReaderLogins func() bool
	// Commits, if set, lets gateways find out what became of unanswered commits.
	Commits commitFinder
	// OwnsXIDs, if set, reports whether the node has committed all of these transactions itself, without a notification.
	OwnsXIDs func([]uint64) bool
	// Query, if set, returns the last value of statements in a database. It spares gateways a login to check for changed routines.
	Query func(ctx context.Context, database, sql string) (string, error)
	// ClientTCP, if set, returns the settings that gateways apply to their clients' connections, or nil.
	ClientTCP func() *clientauth.TCPSettings
	// Listening, if set, returns where the running Postgres listens.
	Listening func() clientauth.Listening
	// Leases, if set, are granted to the gateways that ask for one.
	Leases *Leases
	// Pulse, if set, paces the heartbeats.
	Pulse *poll.Pulse

	service func(context.Context) (view.Service, error)
	log     *slog.Logger
	limit   *connlimit.Limit

	mu         sync.Mutex
	links      map[*linkedGateway]bool
	nextSample *serviceSample // the next sample, which has not started yet

	findMu    sync.Mutex // held during FindClient
	commitsMu sync.Mutex // held during lookupCommits
	catalogMu sync.Mutex // held during lookupCatalogStamp

	openMu  sync.Mutex // guards open, and is held while Open is called
	open    int
	pending pendingMoves // likewise

	spares  vouchedSpares
	exposed exposedWAL
	raiseMu sync.Mutex // held during Guard.RaiseSyncCommit

	sampleMu  sync.Mutex // held during a sample and the pause before it
	sampledAt time.Time
}

// serviceSample is one reading of the node's service state, shared by all links that were waiting when it started.
type serviceSample struct {
	done chan struct{}
	view.Service
	err error
}

// linkedGateway is the node's state for one link.
type linkedGateway struct {
	due       chan struct{}               // signalled when an update is due
	lastProbe atomic.Uint64               // the latest probe
	grant     atomic.Pointer[lease.Grant] // the latest; no older than lastProbe
	stats     atomic.Pointer[view.Gateway]
	cancels   []RelayedCancel // for the next update; guarded by NodeServer.mu
	open      atomic.Int64    // its share of NodeServer.open
	pending   atomic.Pointer[pendingMoves]
	progress  handoverProgress // guarded by NodeServer.mu

	conn         net.Conn
	since        time.Time
	introduced   chan struct{} // signalled once supported and knowsTunnels have their values
	supported    atomic.Bool   // the gateway has announced supportedGateway
	knowsTunnels atomic.Bool   // see LinkRequest
	found        chan clientLookup
	alias        netip.Addr // see NodeServer.Enter; guarded by NodeServer.mu
}

// NewNodeServer returns the node's end of the links. service must return the current state, never a cached one.
func NewNodeServer(service func(context.Context) (view.Service, error), log *slog.Logger) *NodeServer {
	return &NodeServer{service: service, log: log, limit: connlimit.New(maxGateways), links: map[*linkedGateway]bool{}}
}

// Changed sends every gateway a fresh update. It does not block.
func (h *NodeServer) Changed() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for l := range h.links {
		notify(l.due)
	}
}

// Serve sends updates to one gateway until the link fails or ctx is done.
func (h *NodeServer) Serve(ctx context.Context, c *tls.Conn) {
	h.limit.Add(c.NetConn())
	defer h.limit.Remove(c.NetConn())
	l := &linkedGateway{due: make(chan struct{}, 1), conn: c, since: time.Now(), introduced: make(chan struct{}, 1), found: make(chan clientLookup, 2)}
	l.grant.Store(new(lease.Grant))
	h.mu.Lock()
	h.links[l] = true
	h.mu.Unlock()
	from := c.RemoteAddr().String()
	h.log.Debug("gateway connected", "address", from)
	err := h.sendUpdates(ctx, c, l)
	h.log.Debug("gateway disconnected", "address", from, "err", err)
	h.mu.Lock()
	delete(h.links, l)
	h.mu.Unlock()
	h.reportOpenTransactions()
	h.reportPending()
	h.recordProgress(l, handoverProgress{}, 0) // the others no longer wait for it
}

// reportOpenTransactions calls Open if the number of open transactions has changed.
func (h *NodeServer) reportOpenTransactions() {
	if h.Open == nil {
		return
	}
	h.openMu.Lock()
	defer h.openMu.Unlock()
	n := 0
	h.mu.Lock()
	for l := range h.links {
		n += int(l.open.Load())
	}
	h.mu.Unlock()
	if n != h.open {
		h.open = n
		h.Open(n)
	}
}

// directAddress returns the NodeUpdate.Direct for a link.
func (h *NodeServer) directAddress(link net.Conn) netip.AddrPort {
	own, err := netip.ParseAddrPort(link.LocalAddr().String())
	if err != nil || h.DirectPort == 0 {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(own.Addr().Unmap().WithZone(""), uint16(h.DirectPort))
}

func (h *NodeServer) sendUpdates(ctx context.Context, c *tls.Conn, l *linkedGateway) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// Not c.Close: it would block on an unresponsive peer.
	defer context.AfterFunc(ctx, func() { _ = c.NetConn().Close() })()
	at, err := netip.ParseAddrPort(c.RemoteAddr().String())
	if err != nil {
		return fmt.Errorf("find the gateway's address: %w", err)
	}
	from := at.Addr().Unmap().WithZone("")
	go func() { cancel(h.readMessages(ctx, c, l, from)) }()
	select { // the first update depends on the gateway's version
	case <-l.introduced:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if !l.supported.Load() {
		h.log.Warn("gateway is refused", "address", from.String(), "reason", gatewayTooOld)
	}
	tunnel, leave := h.enter(ctx, l, from)
	defer leave()
	direct := h.directAddress(c)
	var sent nodeReport
	heartbeat := h.Pulse.After(heartbeatInterval)
	for heartbeatDue := true; ; {
		// Read the probe first, so that the sample is newer than it.
		n := NodeUpdate{Answer: l.lastProbe.Load(), Logins: h.Login != nil, Cancels: h.takeCancels(l), RequiresHBA: h.RequireCheck, nodeBaseline: supportedNode}
		n.Direct, n.Tunnel, n.Lease = direct, tunnel, *l.grant.Load()
		n.Moves, n.KeepsReaders = h.Moves != nil, h.Moves != nil && h.Moves.KeepsReaders()
		n.ReaderLogins = h.ReaderLogins != nil && h.ReaderLogins()
		n.FindsCommits = h.Commits != nil && h.Commits.FindsCommits()
		n.Exposed = h.exposed.isSet()
		if h.ClientTCP != nil {
			n.ClientTCP = h.ClientTCP()
		}
		var err error
		if n.Service, err = h.sampleService(ctx); err == nil {
			// After the sample: a serving node has already applied its current pg_hba.conf.
			n.Shut = h.blockedReason(ctx, l, from)
			n.Gateways = h.progressFor(l, n.Holds)
			if h.Listening != nil {
				n.Listening = h.Listening()
			}
			if heartbeatDue && h.Nodes != nil {
				sent = h.addMembers(&n, sent)
			}
			err = writeLine(c, n)
		}
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-l.due:
			heartbeatDue = false
		case <-heartbeat:
			heartbeatDue, heartbeat = true, h.Pulse.After(heartbeatInterval)
		}
	}
}

// enter lets a gateway into Postgres, and reports whether that has to be through tunnels.
func (h *NodeServer) enter(ctx context.Context, l *linkedGateway, from netip.Addr) (tunnel bool, leave func()) {
	if h.Enter == nil || !l.supported.Load() {
		return false, func() {}
	}
	alias, leave := h.Enter(ctx, from, l.knowsTunnels.Load())
	h.mu.Lock()
	defer h.mu.Unlock()
	l.alias = alias
	return alias.IsValid(), leave
}

// addMembers returns the current members, and adds them to an update unless they were sent before.
//
// An incarnation identifies a node's volume. With the removed ones, a gateway can end its link to a former member.
func (h *NodeServer) addMembers(n *NodeUpdate, sent nodeReport) nodeReport {
	now := nodeReport{nodes: h.Nodes()}
	if h.Volumes != nil {
		own, removed := h.Volumes()
		now.volumes = volumes{own, removed[max(0, len(removed)-maxRemoved):]}
	}
	if !slices.Equal(now.nodes, sent.nodes) || !slices.Equal(now.volumes.Removed, sent.volumes.Removed) {
		n.Nodes, n.Volumes = now.nodes, now.volumes
	}
	return now
}

// blockedReason returns why a gateway must not route clients here, or "".
func (h *NodeServer) blockedReason(ctx context.Context, l *linkedGateway, from netip.Addr) string {
	if !l.supported.Load() {
		return gatewayTooOld
	}
	if h.Shut == nil {
		return ""
	}
	why := h.Shut(ctx, from) // for every gateway, because the node follows its rules by these calls
	if h.RequireCheck {      // no client gains by a trust rule for the gateway's address then
		return ""
	}
	return why
}

// readMessages handles a gateway's messages until the link ends.
func (h *NodeServer) readMessages(ctx context.Context, c net.Conn, l *linkedGateway, from netip.Addr) error {
	defer h.spares.record(l, &vouch{Reset: true}) // a gateway's promise to leave its spares idle ends with its link
	logins := make(chan struct{}, maxLookups)
	var budget lineBudget
	return readLines(&idleTimeoutReader{conn: c}, func(q LinkRequest, size int) {
		time.Sleep(budget.spend(time.Now(), h.lineDelay(size)))
		if q.Login != nil { // the lookup queries Postgres, and must not delay probes
			select {
			case logins <- struct{}{}:
				go func() {
					defer func() { <-logins }()
					_ = writeLine(c, NodeUpdate{Login: h.lookupLogin(ctx, *q.Login, from)})
				}()
			default:
				_ = writeLine(c, NodeUpdate{Login: &LoginInfo{Ticket: q.Login.Ticket, Error: "too many concurrent logins"}})
			}
			return
		}
		// The gateway promises to leave a spare idle, so that the promotion need not end it, or withdraws that promise.
		if q.Vouch != nil {
			h.spares.record(l, q.Vouch)
			return
		}
		// This answers the node's own question, in FindClient, for the client behind a backend.
		if q.Found != nil {
			select {
			case l.found <- *q.Found:
			default: // nobody has asked
			}
			return
		}
		if q.Claims != nil {
			h.recordClaims(l, q.Claims, from)
			return
		}
		if l.lastProbe.Load() != q.Ask {
			budget.spend(time.Now(), minPollInterval) // the next line waits for that
		}
		h.takeProbe(l, q, size, from)
	})
}

// takeProbe handles a gateway's probe or heartbeat, which was a line of this size.
func (h *NodeServer) takeProbe(l *linkedGateway, q LinkRequest, size int, from netip.Addr) {
	if q.gatewayBaseline == supportedGateway {
		l.knowsTunnels.Store(q.KnowsTunnels)
		l.supported.Store(true)
	}
	if q.Self != nil && size <= maxStatsBytes && len(q.Self.Ports) <= maxStatsPorts {
		h.recordStats(l, q, from)
	}
	if h.Leases != nil && q.Lease.Holder != 0 { // before the first update, which would say that there are no leases
		l.grant.Store(new(h.Leases.grant(q.Lease, l.label(from))))
	}
	notify(l.introduced)
	// A CancelRequest may arrive at another gateway than its session's, so the node passes it on to the others.
	h.relayCancel(l, q.Cancel)
	if l.lastProbe.Swap(q.Ask) != q.Ask {
		notify(l.due)
	}
}

// label returns the gateway's name, or else its address.
func (l *linkedGateway) label(from netip.Addr) string {
	if stats := l.stats.Load(); stats != nil && stats.Name != "" {
		return stats.Name
	}
	return from.String()
}

func (h *NodeServer) recordClaims(l *linkedGateway, r *claimReport, from netip.Addr) {
	h.mu.Lock()
	alias := l.alias
	h.mu.Unlock()
	if h.Leases != nil {
		h.Leases.record(r, from, alias)
	}
}

// recordStats takes a gateway's statistics. A switchover waits for its open transactions, and for its pending sessions: those
// that have yet to log in at the target or to leave it.
func (h *NodeServer) recordStats(l *linkedGateway, q LinkRequest, from netip.Addr) {
	q.Self.Address, q.Self.HBA = from.String(), q.Self.HBA || h.RequireCheck
	if !l.supported.Load() { // it does not report that its clients fail, which the status has to show
		q.Self.Path = view.GatewayPath{Failure: gatewayTooOld, FailingMS: time.Since(l.since).Milliseconds()}
	}
	l.stats.Store(q.Self)
	open := q.Self.Open
	if q.Unprepared {
		open = max(open, 1)
	}
	l.open.Store(int64(open))
	l.pending.Store(new(q.Pending))
	h.recordProgress(l, q.Progress, open)
	h.reportOpenTransactions()
	h.reportPending()
}

// lineDelay is the least time from one line of a link to the next, on average, so that the CPU share of all links together is bounded.
func (h *NodeServer) lineDelay(size int) time.Duration {
	h.mu.Lock()
	links := max(1, len(h.links))
	h.mu.Unlock()
	return time.Duration(links) * (lineCost + time.Duration(size)*byteCost)
}

// lookupLogin answers any kind of lookup. from is the gateway's address.
func (h *NodeServer) lookupLogin(ctx context.Context, r LoginLookup, from netip.Addr) *LoginInfo {
	var a LoginInfo
	err := errors.New("this node does not allow gateways to keep sessions")
	ctx, cancel := context.WithTimeout(ctx, reauthTimeout)
	defer cancel()
	switch {
	case r.Check != nil:
		r.Check.Gateway = from
		a, err = h.lookupVerdict(ctx, *r.Check)
	case r.Screen != nil:
		a.Screening, err = h.Screen(ctx, *r.Screen)
	case r.Stamp && h.Moves != nil:
		a, err = h.lookupStamp(ctx, r.Room)
	case r.Position && h.Moves != nil:
		a.Position, err = h.lookupPosition(ctx)
	case r.Catalog != nil:
		a.Stamp, err = h.lookupCatalogStamp(ctx, r.Catalog.Database)
	case r.Commits != nil:
		a.Commits, err = h.lookupCommits(ctx, r.Commits)
	case r.XIDs != nil:
		a.OwnsXIDs, err = h.OwnsXIDs != nil && h.OwnsXIDs(r.XIDs), nil
	case r.WAL && h.Replicated != nil:
		a, err = h.lookupWALProgress(ctx, r.Guard)
	case h.Login != nil:
		a, err = h.Login(ctx, r.User)
	}
	if err != nil {
		a = LoginInfo{Error: err.Error(), CodeAtLogin: errors.Is(err, clientauth.ErrCodeAtLogin)}
	}
	a.Ticket = r.Ticket
	return &a
}

func (h *NodeServer) lookupVerdict(ctx context.Context, r clientauth.Request) (LoginInfo, error) {
	verdict, err := h.Check(ctx, r)
	switch {
	// The client's own rule is trust, but Postgres will ask the gateway for more. It is admitted all the same.
	case verdict == clientauth.TrustLost:
		return LoginInfo{Verdict: clientauth.Admitted, TrustLost: true}, err
	case verdict == clientauth.NeedsPassword && h.Login == nil: // the gateway would get no verifier
		return LoginInfo{Verdict: clientauth.OtherMethod}, err
	}
	return LoginInfo{Verdict: verdict}, err
}

// sampleService returns the service state from a sample that started after the call.
func (h *NodeServer) sampleService(ctx context.Context) (view.Service, error) {
	h.mu.Lock()
	l := h.nextSample
	if l == nil {
		l = &serviceSample{done: make(chan struct{})}
		h.nextSample = l
		go h.runSample(context.WithoutCancel(ctx), l)
	}
	h.mu.Unlock()
	select {
	case <-ctx.Done():
		return view.Service{}, context.Cause(ctx)
	case <-l.done:
		return l.Service, l.err
	}
}

// runSample reads the service state, at most once in minPollInterval. Callers may join the sample until the reading
// begins.
func (h *NodeServer) runSample(ctx context.Context, l *serviceSample) {
	h.sampleMu.Lock()
	defer h.sampleMu.Unlock()
	time.Sleep(minPollInterval - time.Since(h.sampledAt))
	ctx, cancel := context.WithTimeout(ctx, linkWriteTimeout)
	defer cancel()
	h.mu.Lock()
	h.nextSample = nil
	h.mu.Unlock()
	l.Service, l.err = h.service(ctx)
	close(l.done)
	h.sampledAt = time.Now()
}

// Gateways returns the statistics of the linked gateways, sorted by name.
func (h *NodeServer) Gateways() []view.Gateway {
	h.mu.Lock()
	defer h.mu.Unlock()
	var all []view.Gateway
	for l := range h.links {
		if v := l.stats.Load(); v != nil {
			all = append(all, *v)
		}
	}
	slices.SortFunc(all, func(a, b view.Gateway) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Address, b.Address))
	})
	return all
}
