// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/connlimit"
	"github.com/pgquorum/pgquorum/internal/lookup"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// Raft and the agent, which decides what a node does, talk to the other nodes over "links": TLS connections that begin
// with a Hello from each side. Each node dials every other, so a pair has two links, and sends on the one that it has
// dialled.
//
// The end of a link matters as much as its messages. If the peer's kernel has closed it, and an immediate redial finds
// that process gone, that is "evidence" of its death, and a failover need not wait for the primary's lease to run out
// (PROTOCOL 6.2). A link is "held twice" if the watchdog process has a copy of its socket, which then closes only when
// the whole container is killed.
//
// Hello.Reached tells where the sender has last reached other nodes.

// Transport is all links of one node. Its methods are safe for concurrent use.
type Transport struct {
	opts     Options
	listener net.Listener
	ctx      context.Context
	cancel   context.CancelFunc
	peersDue chan struct{}
	preAuth  *connlimit.Limit // accepted connections that have not authenticated yet
	wg       sync.WaitGroup
	retries  lookup.Retries

	mu        sync.RWMutex
	links     []*link // in the order in which they came up
	closing   bool
	unreached map[cluster.NodeName]failedDial // the peers that could not be dialled; see diagnose.go

	logThrottle throttle
	refused     atomic.Uint64
}

// LinkInfo describes a link for status output.
type LinkInfo struct {
	Peer          Hello
	Dialled       bool
	RemoteAddress string
	LocalAddress  string
}

// New listens, and starts to dial every peer.
func New(o Options) (*Transport, error) {
	if err := o.applyDefaults(); err != nil {
		return nil, err
	}
	t := &Transport{
		opts:        o,
		peersDue:    make(chan struct{}, 1),
		preAuth:     connlimit.New(maxHandshakes),
		logThrottle: throttle{last: map[string]time.Time{}},
		unreached:   map[cluster.NodeName]failedDial{},
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	if o.Listen == "" {
		return t, nil
	}
	var err error
	if t.listener, err = (&net.ListenConfig{}).Listen(t.ctx, "tcp", o.Listen); err != nil {
		t.cancel()
		return nil, fmt.Errorf("start transport: %w", err)
	}
	t.wg.Add(3)
	go t.acceptLoop()
	go t.reconcileDialers()
	go t.pingLoop()
	return t, nil
}

// Addr is where the transport listens.
func (t *Transport) Addr() net.Addr { return t.listener.Addr() }

// Send queues a raft or agent frame for an incarnation. It never blocks; false means dropped. The payload must not be
// changed any more.
func (t *Transport) Send(to cluster.Incarnation, kind Kind, payload []byte) bool {
	return t.send(kind, payload, false, func(h *Hello) bool { return h.Node == to })
}

// SendLater is Send for an agent frame that is not urgent: it goes out with the next frame, or at the next Flush.
func (t *Transport) SendLater(to cluster.Incarnation, payload []byte) bool {
	return t.send(KindAgent, payload, true, func(h *Hello) bool { return h.Node == to })
}

// SendName is Send of an agent frame by name, for the time before there are members.
func (t *Transport) SendName(to cluster.NodeName, payload []byte) bool {
	return t.send(KindAgent, payload, false, func(h *Hello) bool { return h.Name == to })
}

func (t *Transport) send(kind Kind, payload []byte, wait bool, match func(*Hello) bool) bool {
	if (kind != KindRaft && kind != KindAgent) || len(payload) > kind.MaxPayload() {
		return false
	}
	l := t.pickLink(match)
	return l != nil && l.enqueue(kind, payload, wait)
}

// DialProtocol opens another connection to a peer, for an application protocol of its own. The other end gives it to Options.Guest.
func (t *Transport) DialProtocol(ctx context.Context, to cluster.Incarnation, protocol string) (net.Conn, error) {
	l := t.pickLink(func(h *Hello) bool { return h.Node == to })
	if l == nil || !l.dialled {
		return nil, errors.New("visit a peer: no link to it is up")
	}
	raw, err := t.connect(ctx, l.raw.RemoteAddr().String(), dialTimeout)
	if err != nil {
		return nil, fmt.Errorf("visit %s: %w", l.peer.Name, err)
	}
	c := t.guestTLS(raw, l.peer.Name, protocol)
	if err := c.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("visit %s: %w", l.peer.Name, errors.Join(err, raw.Close()))
	}
	return c, nil
}

func (t *Transport) guestTLS(raw net.Conn, peer cluster.NodeName, protocol string) *tls.Conn {
	conf := t.opts.clientTLS().Clone()
	conf.ServerName, conf.NextProtos = string(peer), []string{protocol}
	return tls.Client(raw, conf)
}

// pickLink prefers the newest link that we dialled.
func (t *Transport) pickLink(match func(*Hello) bool) *link {
	t.mu.RLock()
	defer t.mu.RUnlock()
	var best *link
	for _, l := range slices.Backward(t.links) {
		l.mu.Lock()
		ok := match(&l.hello)
		l.mu.Unlock()
		if ok && l.dialled {
			return l
		}
		if ok && best == nil {
			best = l
		}
	}
	return best
}

// Links describes all links that are up.
func (t *Transport) Links() []LinkInfo {
	var out []LinkInfo
	for _, l := range t.snapshotLinks() {
		l.mu.Lock()
		out = append(out, LinkInfo{Peer: l.hello, Dialled: l.dialled, RemoteAddress: l.raw.RemoteAddr().String(), LocalAddress: l.raw.LocalAddr().String()})
		l.mu.Unlock()
	}
	return out
}

// Refused counts the accepted connections that did not become a link.
func (t *Transport) Refused() uint64 { return t.refused.Load() }

// PeersChanged makes the transport reread Options.Peers now.
func (t *Transport) PeersChanged() {
	signal(t.peersDue)
}

// RefreshHello sends our Hello again on every link, because something in it has changed.
func (t *Transport) RefreshHello() {
	for _, l := range t.snapshotLinks() {
		l.queueHello()
	}
}

// Withdraw retracts on every link the claim that it is held twice: the holder is gone.
func (t *Transport) Withdraw() {
	for _, l := range t.snapshotLinks() {
		l.withdrawHold()
	}
}

// Rehold withdraws, and asks the (new) holder for every link again.
func (t *Transport) Rehold() {
	for _, l := range t.snapshotLinks() {
		l.requestHold()
	}
}

// Recheck asks Options.Accept about every link again and closes those that it refuses now.
func (t *Transport) Recheck() {
	for _, l := range t.snapshotLinks() {
		t.recheck(l)
	}
}

func (t *Transport) recheck(l *link) {
	if err := t.opts.Accept(l.peerHello()); err != nil {
		t.opts.Logger.Debug("link closed", "peer", string(l.peerHello().Name), "err", err)
		l.closeLocally(false)
	}
}

// Close closes all links, with a goodbye if this PID 1 leaves on purpose and its Postgres has ended (PROTOCOL 6.1).
// The port is closed last: a peer that redials meanwhile must not be refused before it has read the goodbye.
func (t *Transport) Close(goodbye bool) error {
	t.mu.Lock()
	t.closing = true
	t.mu.Unlock()
	links := t.snapshotLinks()
	for _, l := range links {
		l.closeLocally(goodbye)
	}
	deadline := time.After(closeTimeout)
	for _, l := range links {
		select {
		case <-l.writerDone:
		case <-deadline:
		}
	}
	t.cancel()
	if t.listener == nil {
		return nil
	}
	err := t.listener.Close()
	t.wg.Wait()
	if err != nil {
		return fmt.Errorf("close transport: %w", err)
	}
	return nil
}

func (t *Transport) snapshotLinks() []*link {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.Clone(t.links)
}

func (t *Transport) acceptLoop() {
	defer t.wg.Done()
	for {
		c, err := t.listener.Accept()
		if t.ctx.Err() != nil {
			if err == nil {
				_ = c.Close()
			}
			return
		}
		if err != nil {
			t.warnThrottled("accept", "connection not accepted", "err", err)
			poll.Sleep(t.ctx, t.opts.BackoffMin)
			continue
		}
		if t.preAuth.Add(c) {
			t.refused.Add(1)
			t.warnThrottled("strangers", "too many unauthenticated connections: closing the oldest", "limit", maxHandshakes)
		}
		t.wg.Add(1)
		go t.handleAccepted(c.(*net.TCPConn))
	}
}

func (t *Transport) handleAccepted(raw *net.TCPConn) {
	defer t.wg.Done()
	if t.divert(raw) {
		return
	}
	l, err := t.establish(t.ctx, raw, Peer{}, false)
	t.preAuth.Remove(raw)
	if errors.Is(err, errALPN) {
		// The connection has named an application protocol, so it is no link. A trial only measures the network.
		if l.tls.ConnectionState().NegotiatedProtocol == TrialProtocol {
			discardTrial(t.ctx, l.tls)
		} else {
			t.opts.Guest(t.ctx, l.tls)
		}
		_ = raw.Close()
		return
	}
	if err != nil {
		t.refused.Add(1)
		// Another node may have had this address. If the configuration is wrong, the dialler reports that.
		wanted := l.tls.ConnectionState().ServerName
		lateTrial := l.tls.ConnectionState().NegotiatedProtocol == TrialProtocol // to be expected on a slow link
		if misdirected := wanted != "" && wanted != string(t.opts.Self); t.ctx.Err() == nil && !misdirected && !lateTrial {
			host, _, _ := net.SplitHostPort(raw.RemoteAddr().String())
			t.warnThrottled("accept "+host, "incoming connection refused", "host", host, "reason", explainAcceptError(err), "err", err)
		}
		return
	}
	t.serve(t.ctx, l)
}

// serve runs a link that is established until it ends, and reports how it ended. It returns the link that the redial
// got, if any.
func (t *Transport) serve(ctx context.Context, l *link) *link {
	if !t.addLink(l) {
		l.local.Store(true)
		l.teardown()
		return nil
	}
	t.recheck(l)                                            // a Recheck between the handshake and addLink has missed this link
	if !maps.Equal(l.sentReached, t.opts.Hello().Reached) { // and so has a RefreshHello
		l.queueHello()
	}
	peer := l.peerHello()
	if l.dialled {
		t.clearDialError(l.peer.Name)
	} else {
		t.retries.Hasten(string(peer.Name)) // it is there now
	}
	t.opts.Logger.Debug("link up", "peer", string(peer.Name), "dialled", l.dialled,
		"address", l.raw.RemoteAddr().String())
	t.opts.Handler.LinkUp(LinkUp{Peer: peer, Dialled: l.dialled, AddressesAgree: l.addrsAgree, RemoteAddress: l.raw.RemoteAddr().String()})
	go l.writeLoop()
	unhook := context.AfterFunc(ctx, func() { l.closeLocally(false) })
	readErr := l.readLoop()
	end := time.Now()
	unhook()
	t.removeLink(l)
	// Wake the writer without claiming that the end was ours.
	l.stopOnce.Do(func() { close(l.stop) })
	closeBy := end.Add(closeTimeout) // time for a TLS close, unless the connection is gone anyhow
	if raw := l.conn.firstReadErr(); raw != nil && !errors.Is(raw, os.ErrDeadlineExceeded) {
		closeBy = end
	}
	_ = l.raw.SetWriteDeadline(closeBy)
	<-l.writerDone
	down := LinkDown{Dialled: l.dialled, Cause: l.cause(readErr), AddressesAgree: l.addrsAgree}
	l.teardown()
	var next *link
	if l.dialled && (down.Cause == CauseEOF || down.Cause == CauseReset) && ctx.Err() == nil {
		down.Redial, next = t.redial(ctx, l)
	}
	down.Peer = l.peerHello()
	t.opts.Logger.Debug("link down", "peer", string(peer.Name), "dialled", l.dialled, "cause", down.Cause.String(),
		"redial", down.Redial.String(), "held_twice", down.Peer.HeldTwice, "err", readErr)
	t.opts.Handler.LinkDown(down)
	return next
}

// addLink registers a link. A peer that dials again has abandoned its older link. An older link of another boot is left
// to end by itself, because how it ends is evidence about that boot.
func (t *Transport) addLink(l *link) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closing {
		return false
	}
	var same []*link
	h := l.peerHello()
	for _, o := range t.links {
		if oh := o.peerHello(); !l.dialled && !o.dialled && oh.Name == h.Name {
			if oh.Boot == h.Boot {
				o.closeLocally(false)
			} else {
				same = append(same, o)
			}
		}
	}
	if len(same) >= maxAccepted {
		same[0].closeLocally(false)
	}
	t.links = append(t.links, l)
	return true
}

func (t *Transport) removeLink(l *link) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.links = slices.DeleteFunc(t.links, func(o *link) bool { return o == l })
}
