// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/gateway"
)

// Times of a simulated gateway, as of the real one.
const (
	gatewayBeat    = 500 * time.Millisecond
	gatewaySilence = 3 * gatewayBeat
	gatewayWait    = 10 * time.Second
	gatewayDial    = time.Second
	gatewayLogin   = 100 * time.Millisecond
)

// simGateway is a gateway: the real gateway.Machine outside the nodes, and clients that know no other address. It has a
// random source of its own, so that it does not change the runs of worlds without a gateway.
type simGateway struct {
	w       *World
	rng     *rand.Rand
	m       *gateway.Machine
	links   []*gatewayLink // by node
	cut     []bool         // packets to and from a node are lost
	frozen  time.Duration
	quiet   bool // no more faults
	linked  uint64
	newest  cluster.Epoch
	clients map[gateway.ClientID]*gatewayClient
	last    gateway.ClientID
	acked   time.Duration // when a client last heard of a commit

	keptClients []*keptClient
	outcomes    xactOutcomes
	open        agent.OpenTransactions // of kept clients, as last reported
	adopted     int                    // spares that have got a client

	adoptedStanding int
}

// gatewayLink is the link to one run of a node's container.
type gatewayLink struct {
	id      uint64
	to      *container
	asked   uint64
	heardAt time.Duration // when the node's last message arrived
	late    time.Duration // after the gateway has thawed, it reads this link so much later
	epoch   cluster.Epoch
}

// gatewayClient is a client of a gateway.
type gatewayClient struct {
	id           gateway.ClientID
	servers      map[int]*postgres // the servers to which it was connected, by try
	try          int
	epoch        cluster.Epoch // that the last server's node had reported
	connected    bool
	transactions int // how many it has sent

	kept  *keptClient    // the kept client that owns this connection; nil: a client that disconnects with its server
	at    gateway.Target // of a kept client
	spare spare          // that its connection is, if any
}

func newSimGateway(w *World) *simGateway {
	e := &simGateway{w: w, rng: rand.New(rand.NewPCG(w.opt.Seed, 0x67617465)), m: gateway.NewMachine(), clients: map[gateway.ClientID]*gatewayClient{}}
	e.m.SetStandingSpares(w.opt.Spares)
	e.links, e.cut = make([]*gatewayLink, len(w.nodes)), make([]bool, len(w.nodes))
	for i := range w.nodes {
		e.after(e.us(1000, 20000), func() { e.dial(i) })
	}
	for range w.opt.Guests {
		e.after(e.us(1000, 20000), e.addClient)
	}
	e.outcomes = xactOutcomes{map[uint64]bool{}, map[uint64]bool{}}
	for range w.opt.Tenants {
		e.after(e.us(1000, 20000), e.addKeptClient)
	}
	e.after(time.Second, e.injectFault)
	return e
}

func (e *simGateway) us(a, b int64) time.Duration {
	return time.Duration(a+e.rng.Int64N(b-a)) * time.Microsecond
}

// after does something in the gateway's process, which may be frozen.
func (e *simGateway) after(d time.Duration, fn func()) {
	e.w.after(d, func() {
		if e.w.now < e.frozen {
			e.after(e.frozen-e.w.now, fn)
			return
		}
		fn()
	})
}

// heal ends every fault of the gateway's own.
func (e *simGateway) heal() {
	e.quiet = true
	clear(e.cut)
	e.frozen = 0
}

// injectFault cuts the gateway off from a node for a while, or freezes it.
func (e *simGateway) injectFault() {
	if e.quiet {
		return
	}
	d := e.us(10_000, 4_000_000)
	if i := e.rng.IntN(len(e.cut) + 1); i < len(e.cut) {
		e.cut[i] = true
		e.w.after(d, func() { e.cut[i] = false })
	} else {
		e.freeze(d)
	}
	e.w.after(d+e.us(100_000, 5_000_000), e.injectFault)
}

func (e *simGateway) freeze(d time.Duration) {
	e.frozen = e.w.now + d
	for _, k := range e.links {
		if k != nil {
			k.late = e.us(0, 100_000)
		}
	}
}

// dial keeps a link to a node up, and ends one that is silent.
func (e *simGateway) dial(i int) {
	e.after(e.us(20_000, 500_000), func() { e.dial(i) })
	k, l := e.links[i], e.w.nodes[i].life
	switch {
	case k != nil && (e.w.now > k.heardAt+gatewaySilence || (k.to.dead && !e.cut[i])):
		e.links[i] = nil
		e.step(gateway.LinkDown{Node: k.to.n.name, Link: k.id})
	case k == nil && l != nil && !l.silent() && !e.cut[i]:
		e.linked++
		k = &gatewayLink{id: e.linked, to: l, heardAt: e.w.now}
		e.links[i] = k
		e.step(gateway.LinkUp{Node: l.n.name, Link: k.id, Host: string(l.n.name)})
		e.heartbeat(i, k)
	}
}

// heartbeat has a node send an update at least once per interval.
func (e *simGateway) heartbeat(i int, k *gatewayLink) {
	e.sendUpdate(i, k)
	k.to.after(byAgent, gatewayBeat, func() {
		if e.links[i] == k {
			e.heartbeat(i, k)
		}
	})
}

// onServiceChanged is called when a node's Service changes. That is the worst moment to freeze, so it often happens
// then.
func (e *simGateway) onServiceChanged(l *container) {
	if !e.quiet && e.w.now > e.frozen && e.rng.IntN(4) == 0 {
		e.freeze(e.us(50_000, 1_400_000))
	}
	if k := e.links[l.n.idx]; k != nil && k.to == l {
		e.sendUpdate(l.n.idx, k)
	}
}

// sendUpdate has a node step its machine and report what it serves.
func (e *simGateway) sendUpdate(i int, k *gatewayLink) {
	l := k.to
	l.after(byAgent, e.us(10, 500), func() {
		if l.m == nil {
			return
		}
		news := gateway.NodeUpdate{Answer: k.asked, Moves: true}
		l.step(agent.Tick{})
		if l.dead {
			return
		}
		news.Service = l.m.Service()
		e.deliver(i, k, e.us(50, 500), func() {
			k.heardAt, k.epoch, e.newest = e.w.now, news.Epoch, max(e.newest, news.Epoch)
			e.step(gateway.UpdateReceived{Node: l.n.name, Link: k.id, News: news})
			e.reviewSpares()
			for _, g := range e.clients {
				if g.connected && g.epoch < e.newest {
					e.w.check.fail("16.5", "a session of epoch %d continues although the gateway knows epoch %d", g.epoch, e.newest)
				}
			}
		})
	})
}

// deliver is what happens when a message arrives over a link.
func (e *simGateway) deliver(i int, k *gatewayLink, d time.Duration, fn func()) {
	e.w.after(d, func() {
		switch left := e.frozen + k.late - e.w.now; {
		case e.links[i] != k || e.cut[i]:
		case left > 0:
			e.deliver(i, k, left, fn)
		default:
			fn()
		}
	})
}

func (e *simGateway) step(ev gateway.Event) {
	for _, a := range e.m.Step(ev) {
		switch a := a.(type) {
		case gateway.Probe:
			if i := slices.IndexFunc(e.links, func(k *gatewayLink) bool { return k != nil && k.id == a.Link }); i >= 0 {
				k := e.links[i]
				e.after(e.us(50, 500), func() {
					if !e.cut[i] {
						k.asked = max(k.asked, a.Question)
						e.sendUpdate(i, k)
					}
				})
			}
		case gateway.Dial:
			e.connect(e.clients[a.Client], a)
		case gateway.Forward:
			g := e.clients[a.Client]
			e.checkSpare(g.spare)
			g.connected = true
			if g.kept != nil {
				g.kept.onServerReady(g.servers[g.try])
			} else {
				e.runTransactions(g, g.servers[g.try])
			}
			e.after(gatewayLogin, func() { e.step(gateway.LoginFinished{Client: g.id}) })
		case gateway.Disconnect:
			e.closeClient(e.clients[a.Client])
		case gateway.AbortDial:
		}
	}
}

// addClient is a new client. One that gets no server in time reconnects.
func (e *simGateway) addClient() { e.accept(nil) }

// accept is a new connection to the gateway.
func (e *simGateway) accept(spares []gateway.Target) *gatewayClient {
	e.last++
	g := &gatewayClient{id: e.last, servers: map[int]*postgres{}}
	e.clients[g.id] = g
	e.step(gateway.ClientArrived{Client: g.id, From: "client", Spares: &spares})
	e.after(gatewayWait, func() {
		if !g.connected {
			e.closeClient(g)
		}
	})
	return g
}

// closeClient ends a session, if it has not ended. Its client reconnects.
func (e *simGateway) closeClient(g *gatewayClient) {
	if e.clients[g.id] != g {
		return
	}
	delete(e.clients, g.id)
	e.step(gateway.ClientLeft{Client: g.id})
	if g.kept != nil {
		g.kept.onServerLost()
		return
	}
	e.after(e.us(1000, 50_000), e.addClient)
}

// connect calls a server. The kernel of a frozen container answers too.
func (e *simGateway) connect(g *gatewayClient, a gateway.Dial) {
	i := slices.IndexFunc(e.w.nodes, func(n *node) bool { return n.name == a.To.Node })
	g.try, g.epoch, g.at = a.Try, e.links[i].epoch, a.To
	g.spare = (spare{})
	if a.Spare {
		e.after(e.us(10, 100), func() { e.connectSpare(g, a) })
		return
	}
	e.w.after(e.us(50, 2000), func() {
		switch l := e.w.nodes[i].life; {
		case e.cut[i]:
			e.after(gatewayDial, func() { e.step(gateway.DialFailed{Client: g.id, Try: a.Try}) })
		case l == nil || l.pg == nil:
			e.after(e.us(20_000, 21_000), func() { e.step(gateway.DialFailed{Client: g.id, Try: a.Try}) })
		default:
			g.servers[a.Try] = l.pg
			e.after(e.us(50, 500), func() { e.step(gateway.Connected{Client: g.id, Try: a.Try}) })
		}
	})
}

// runTransactions sends a client's transactions to its server, in sequence.
func (e *simGateway) runTransactions(g *gatewayClient, p *postgres) {
	g.transactions++
	e.timeOutSession(g, p, g.transactions)
	p.l.after(byPostgres, e.us(50, 500), func() {
		if !p.dead && !p.rw {
			e.w.check.fail("16.4", "a client of a gateway speaks to %s, which is a standby", p.l.n.name)
		}
		id := e.w.nextUID()
		e.w.check.tried++
		ended := func(acked bool) {
			if !acked {
				e.after(e.us(50, 50_000), func() { e.closeClient(g) })
				return
			}
			e.acked = e.w.now
			e.after(e.us(2000, 60_000), func() {
				if e.clients[g.id] == g {
					e.runTransactions(g, p)
				}
			})
		}
		if p.dead || !p.gate || !p.commit(id, ended) {
			ended(false)
		}
	})
}

// timeOutSession ends a session whose server does not answer a transaction, and will not.
func (e *simGateway) timeOutSession(g *gatewayClient, p *postgres, transaction int) {
	e.w.after(2*time.Second, func() {
		switch {
		case e.clients[g.id] != g || g.transactions != transaction:
		case p.dead || p.l.silent() || e.cut[p.l.n.idx]:
			e.closeClient(g)
		default:
			e.timeOutSession(g, p, transaction)
		}
	})
}
