// SPDX-License-Identifier: Apache-2.0

package node

import (
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/gateway/addressbook"
	"github.com/pgquorum/pgquorum/node/operator"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// A "link" is an authenticated TLS connection between two nodes. Each node dials each other one, so a pair has two. They
// carry raft's messages and the agent's, the state machine that decides what this node does. The transport calls the
// exported methods here, from its own goroutines. A link that ends in a certain way is also evidence that the peer's
// container has died, which spares a failover the wait for the primary's lease.

// links turns transport events into agent events. Before the agent's loop runs, it remembers which links are up and
// passes bootstrap messages to bootstrap.go.
type links struct {
	n      *node
	book   addressbook.Book
	clocks peerClocks

	machines machineBook

	mu              sync.Mutex
	agentLoop       *agent.Loop
	up              map[linkKey]agent.LinkUp
	mismatches      map[cluster.NodeName]cluster.Mismatch // peers whose volumes do not fit with ours, and how
	count           map[linkKey]int                       // a new link may come up before the old one's end is seen
	formationEvents chan formationEvent
	earlyStatuses   chan cluster.Envelope  // for a node with a corrupt raft log, which has no agent
	open            agent.OpenTransactions // at the gateways, for which a switchover waits

	warnedJoiners map[cluster.NodeName]bool           // nodes whose refused join was logged
	advertised    map[cluster.NodeName]transport.Peer // addresses that inbound peers advertise
	sources       sourceAddrs
}

// sourceAddrs maps the source addresses of members' links to the time of their last use.
type sourceAddrs map[netip.Addr]time.Duration

// sourceAddrTTL is how long an address stays valid after its last link closed. Meanwhile the standby of a restarted or
// partitioned node can connect to Postgres at once.
const sourceAddrTTL = time.Minute

// refresh returns the addresses from which members connect, given the links that are up. Their standbys connect from
// the same addresses.
func (a sourceAddrs) refresh(up []transport.LinkInfo, now time.Duration) []netip.Addr {
	for _, l := range up {
		if at, err := netip.ParseAddrPort(l.RemoteAddress); err == nil && !l.Dialled {
			a[at.Addr().Unmap().WithZone("")] = now
		}
	}
	maps.DeleteFunc(a, func(_ netip.Addr, last time.Duration) bool { return now-last > sourceAddrTTL })
	return slices.SortedFunc(maps.Keys(a), netip.Addr.Compare)
}

type linkKey struct {
	inc  cluster.Incarnation // identifies the peer's volume
	boot cluster.Boot        // and its present start
	out  bool                // this node has dialled
}

// formationEvent is an event during bootstrap.
type formationEvent struct {
	env  cluster.Envelope
	name cluster.NodeName
	gone cluster.Incarnation // if set, that peer's link has ended, and there is no message
}

func newLinks(n *node) *links {
	return &links{
		n: n, up: map[linkKey]agent.LinkUp{}, mismatches: map[cluster.NodeName]cluster.Mismatch{},
		count: map[linkKey]int{}, formationEvents: make(chan formationEvent, 32),
		warnedJoiners: map[cluster.NodeName]bool{}, advertised: map[cluster.NodeName]transport.Peer{},
		sources: sourceAddrs{}, earlyStatuses: make(chan cluster.Envelope),
	}
}

func (k *links) loop() *agent.Loop {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.agentLoop
}

// attach sends events to the loop from now on, first the state of the watchdog and the links that are up.
func (k *links) attach(l *agent.Loop) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.agentLoop = l
	l.Post(agent.WatchdogChanged{Alive: k.n.watchdog.Load() != nil}) // it may have changed since the loop was made
	l.Post(k.open)
	for _, e := range k.up {
		l.Post(e)
	}
	for name, m := range k.mismatches {
		l.Post(agent.Mismatched{Name: name, Mismatch: m})
	}
}

// setOpenTransactions is called by the gateways' links.
func (k *links) setOpenTransactions(n int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.open.Transactions = n
	if k.agentLoop != nil {
		k.agentLoop.Post(k.open)
	}
}

// mismatch is called by the transport.
func (k *links) mismatch(name cluster.NodeName, m cluster.Mismatch) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mismatches[name] = m
	if k.agentLoop != nil {
		k.agentLoop.Post(agent.Mismatched{Name: name, Mismatch: m})
	}
}

func (k *links) post(e agent.Event) {
	if l := k.loop(); l != nil {
		l.Post(e)
	}
}

// LinkUp is called by the transport.
func (k *links) LinkUp(e transport.LinkUp) {
	k.machines.learn(e.Peer.Node, e.Peer.Machine)
	k.recordLink(e.Peer, e.Dialled, 1)
	if e.Dialled {
		k.remember(e.Peer.Name, e.RemoteAddress)
	} else {
		k.recordAddress(e.Peer)
		go k.n.admitMembers() // adds the peer's address to pg_hba.conf
	}
}

// recordAddress remembers the advertised address of an inbound peer. We dial it there unless PGQUORUM_PEERS lists it.
func (k *links) recordAddress(h transport.Hello) {
	host, port, err := net.SplitHostPort(h.Address)
	p := transport.Peer{Name: h.Name, Host: host}
	if err == nil {
		p.Port, err = strconv.Atoi(port)
	}
	if err != nil {
		return
	}
	k.mu.Lock()
	k.advertised[h.Name] = p
	k.mu.Unlock()
	if tr := k.n.tr.Load(); tr != nil {
		tr.PeersChanged()
	}
}

// peers are the nodes to dial: those that PGQUORUM_PEERS lists, the members, and newcomers that may join, but none that
// an operator has removed (PROTOCOL 9.13).
func (k *links) peers() []transport.Peer {
	all := map[cluster.NodeName]transport.Peer{}
	s := k.n.fsm.State()
	// A node that joins does not know the members yet, and its own list may lack them, as that of a cluster's first node
	// does. So it dials back whoever has dialled it.
	isJoining := s == nil && *k.n.clusterID.Load() != ""
	k.mu.Lock()
	for name, p := range k.advertised {
		if isJoining || (s != nil && s.MayJoin(name, false)) {
			all[name] = p
		}
	}
	k.mu.Unlock()
	for _, name := range k.expectedNames(s) {
		if _, known := all[name]; !known {
			all[name] = transport.Peer{Name: name, Host: string(name), Port: k.n.opt.Config.Self.Port}
		}
	}
	for _, p := range k.n.opt.Config.Members {
		all[p.Name] = transport.Peer(p)
	}
	maps.DeleteFunc(all, func(n cluster.NodeName, _ transport.Peer) bool {
		return s != nil && s.Dismissed(n) && s.MemberNamed(n) == nil
	})
	return slices.Collect(maps.Values(all))
}

// memberSourceAddrs returns the addresses from which members connect.
func (k *links) memberSourceAddrs() []netip.Addr {
	var up []transport.LinkInfo
	if tr := k.n.tr.Load(); tr != nil {
		up = tr.Links()
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.sources.refresh(up, Now())
}

// reachedAddrs returns this node's addresses at which members have reached it. They look for its Postgres there.
func (k *links) reachedAddrs() (all []netip.Addr) {
	if tr := k.n.tr.Load(); tr != nil {
		for _, l := range tr.Links() {
			if at, err := netip.ParseAddrPort(l.LocalAddress); err == nil && !l.Dialled {
				all = append(all, at.Addr().Unmap().WithZone(""))
			}
		}
	}
	return all
}

// HelloChanged is called by the transport.
func (k *links) HelloChanged(e transport.HelloChanged) { k.recordLink(e.Peer, e.Dialled, 0) }

// recordLink tells the agent of a link that is up. more is 1 for a new one, and 0 if only the peer's Hello has changed.
func (k *links) recordLink(h transport.Hello, dialled bool, more int) {
	up := agent.LinkUp{Inc: h.Node, Name: h.Name, Boot: h.Boot, Out: dialled, HeldTwice: h.HeldTwice}
	if dialled {
		up.Host = k.address(h)
	}
	k.mu.Lock()
	key := linkKey{h.Node, h.Boot, dialled}
	k.up[key] = up
	k.count[key] += more
	k.mu.Unlock()
	k.post(up)
}

// address returns the address at which we reached the peer. Its Postgres listens there too.
func (k *links) address(h transport.Hello) string {
	if tr := k.n.tr.Load(); tr != nil {
		for _, l := range tr.Links() {
			if l.Dialled && l.Peer.Node == h.Node {
				if host, _, err := net.SplitHostPort(l.RemoteAddress); err == nil {
					return host
				}
			}
		}
	}
	host, _, err := net.SplitHostPort(h.Local)
	if err != nil {
		return ""
	}
	return host
}

// deathEvidence returns the proof of a peer's death that the end of its link gives, or nil. HeldTwice means that the
// peer's watchdog process has held the socket too, so more than its PID 1 has ended.
func deathEvidence(e transport.LinkDown) *cluster.Evidence {
	if !e.ProvesDeath() {
		return nil
	}
	return &cluster.Evidence{Inc: e.Peer.Node, Boot: e.Peer.Boot, HeldTwice: e.Peer.HeldTwice}
}

// LinkDown is called by the transport.
func (k *links) LinkDown(e transport.LinkDown) {
	h := e.Peer
	down := agent.LinkDown{Inc: h.Node, Boot: h.Boot, Out: e.Dialled, Evidence: deathEvidence(e)}
	key := linkKey{h.Node, h.Boot, e.Dialled}
	k.mu.Lock()
	k.count[key]--
	last := k.count[key] <= 0
	if last {
		delete(k.up, key)
		delete(k.count, key)
	}
	k.mu.Unlock()
	if !last && down.Evidence == nil {
		return
	}
	k.postFormationEvent(formationEvent{gone: h.Node})
	k.post(down)
}

// Message is called by the transport.
func (k *links) Message(e transport.Message) {
	switch e.Kind {
	case transport.KindRaft:
		if r := k.n.raft; r != nil && k.loop() != nil {
			// A message counts only on its sender's own link.
			if m, err := raft.Decode(*k.n.clusterID.Load(), e.Payload); err == nil && m.GetFrom() == uint64(e.From.Node) {
				r.Step(m)
			}
		}
	case transport.KindAgent:
		env, err := cluster.DecodeEnvelope(e.Payload)
		if err != nil {
			k.n.log.Warn("could not decode a message from a peer", "peer", string(e.From.Name), "err", err)
			return
		}
		k.handleEnvelope(e.From, env)
	case transport.KindHello, transport.KindGoodbye, transport.KindPing:
	}
}

func (k *links) handleEnvelope(from transport.Hello, env cluster.Envelope) {
	if env.Offer != nil || env.Genesis != nil { // the messages of a bootstrap
		if k.loop() == nil {
			k.postFormationEvent(formationEvent{env: env, name: from.Name})
		} else if env.Offer != nil {
			k.n.answerOffer(from.Name, *env.Offer)
		}
		return
	}
	if id := *k.n.clusterID.Load(); (id == "" && k.n.standby.Load() == nil) || env.ClusterID != id {
		return
	}
	if env.ClusterID == "" && env.Response != nil { // a standby cluster has no agent to pass it on
		k.n.operator.Answer(*env.Response)
		return
	}
	if env.Status != nil {
		k.clocks.hear(from.Node, env.Status.SentMS, time.Now(), Now())
		select {
		case k.earlyStatuses <- env:
		default:
		}
	}
	if r := env.Request; r != nil && operator.AnswersPeer(r.Op) {
		go k.n.operator.AnswerPeer(from.Name, *r)
		return
	}
	if env.Join != nil && !k.mayJoin(from, env.Join.Member) {
		env.Join = nil
	}
	k.post(agent.Received{From: from.Node, Boot: from.Boot, Env: env})
}

// mayJoin reports whether a node may ask to join: only for itself, and under a name it may use (PROTOCOL 9.12). Every
// node checks this, because any may be the raft leader.
func (k *links) mayJoin(from transport.Hello, m cluster.Member) bool {
	if m.Name != from.Name || m.Inc != from.Node {
		return false
	}
	s := k.n.fsm.State()
	listed := slices.ContainsFunc(k.n.opt.Config.Members, func(p config.Peer) bool { return p.Name == m.Name })
	if s == nil { // raft is still reading its log, and the node asks again
		return false
	}
	may := s.MayJoin(m.Name, listed)
	if !may && k.firstRefusal(m.Name) {
		k.n.log.Warn("a node wants to join under a name that has not been added: run `pgquorum member add` with it, or stop the node", "peer", string(m.Name))
	}
	return may
}

// firstRefusal reports whether no warning about name has been logged yet.
func (k *links) firstRefusal(name cluster.NodeName) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.warnedJoiners[name] {
		return false
	}
	k.warnedJoiners[name] = true
	return true
}

func (k *links) postFormationEvent(f formationEvent) {
	select {
	case k.formationEvents <- f:
	default: // the peer repeats it
	}
}
