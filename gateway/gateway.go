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
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/connlimit"
)

// Node is a member of the cluster, and where its process 1 listens.
type Node struct {
	Name    cluster.NodeName `json:"name"`
	Address string           `json:"address"` // host:port; the host is looked up at every dial
}

// Options are what a Gateway is made of.
type Options struct {
	Name  string // under which the nodes show it
	Nodes []Node
	TLS   func(cluster.NodeName) *tls.Config // for a link to a node
	Wait  time.Duration                      // how long a newcomer waits for a server
	Log   *slog.Logger

	TLSOnly  bool // refuse clients that do not use TLS
	Loopback bool // allow nodes at loopback addresses: for tests only
}

// Gateway leads clients to servers. It carries out what its Machine decides. Its methods are safe for concurrent use.
type Gateway struct {
	opt    Options
	silent *connlimit.Limit // clients that have not said anything yet
	most   int              // clients that have

	strangers *connlimit.Limit // places of clients that have not said their password yet

	mu       sync.Mutex
	m        *Machine
	links    map[uint64]*link
	sessions map[ClientID]*session
	lastLink uint64
	lastID   ClientID
	ports    [doors]view.GatewayPort
	led      Target                                  // the primary that was logged last
	unlinked map[cluster.NodeName]string             // why the last dial to a node failed
	known    map[cluster.NodeName]context.CancelFunc // the nodes to which links are kept up
	places   map[cluster.NodeName][]string           // where each was said to be, the newest last
	running  sync.WaitGroup                          // of the links
	ctx      context.Context                         // likewise

	kept    map[string]*kept // those who stay when the primary changes
	tls     *tls.Config      // that they see; nil: no node was asked yet
	secret  [32]byte         // for the dialogue with users that do not exist
	orphans map[cluster.NodeName][]orphan
	tickets map[uint64]chan Answer
	ticket  uint64
	holds   atomic.Bool // the primary waits for the transactions that are open
}

// New makes a gateway, which knows no node yet.
func New(opt Options) *Gateway {
	silent, most := room(openFiles())
	g := &Gateway{opt: opt, silent: connlimit.New(silent), strangers: connlimit.New(strangersMax), most: most, m: NewMachine(), links: map[uint64]*link{}, sessions: map[ClientID]*session{}}
	g.known, g.places = map[cluster.NodeName]context.CancelFunc{}, map[cluster.NodeName][]string{}
	g.unlinked, g.kept, g.tickets = map[cluster.NodeName]string{}, map[string]*kept{}, map[uint64]chan Answer{}
	g.orphans = map[cluster.NodeName][]orphan{}
	_, _ = rand.Read(g.secret[:])
	for d, to := range [doors]string{ToPrimary: "primary", ToStandby: "standby", Passthrough: "passthrough"} {
		g.ports[d] = view.GatewayPort{Leads: to, Refused: map[string]uint64{}}
	}
	return g
}

// Run serves clients until ctx ends. Then it closes the listeners, and ends every session once the client has what the server
// had answered, or after its transaction if the session is kept. It fails when a listener does.
func (g *Gateway) Run(ctx context.Context, doors map[Door]net.Listener) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var unlink context.CancelFunc
	g.ctx, unlink = context.WithCancel(context.WithoutCancel(ctx)) // transactions go on only while the primary says that it serves
	g.meet(g.opt.Nodes)
	var clients sync.WaitGroup
	for d, ln := range doors {
		clients.Go(func() { cancel(g.accept(ctx, ln, d, &clients)) })
	}
	<-ctx.Done()
	for _, ln := range doors {
		_ = ln.Close()
	}
	clients.Wait()
	unlink()
	g.running.Wait()
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// meet keeps a link up to each of these nodes.
func (g *Gateway) meet(nodes []Node) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, n := range nodes {
		if at := g.places[n.Name]; !slices.Contains(at, n.Address) {
			g.places[n.Name] = append(at[max(0, len(at)-3):], n.Address)
		}
		if g.known[n.Name] == nil {
			ctx, forget := context.WithCancel(g.ctx)
			g.known[n.Name] = forget
			g.do(g.m.Step(Known{Node: n.Name}))
			g.running.Go(func() { g.keepLink(ctx, n) })
		}
	}
}

// part gives up the nodes that are not among these.
func (g *Gateway) part(nodes []Node) {
	var gone []cluster.NodeName
	g.mu.Lock()
	for name, forget := range g.known {
		if !slices.ContainsFunc(nodes, func(n Node) bool { return n.Name == name }) {
			forget()
			delete(g.known, name)
			delete(g.unlinked, name)
			delete(g.places, name)
			delete(g.orphans, name)
			gone = append(gone, name)
		}
	}
	g.mu.Unlock()
	for _, name := range gone {
		g.news(Forgotten{Node: name})
	}
}

// acceptPause is how long a port rests when a connection cannot be accepted, for example because there are too many.
const acceptPause = 20 * time.Millisecond

func (g *Gateway) accept(ctx context.Context, ln net.Listener, d Door, running *sync.WaitGroup) error {
	for {
		c, err := ln.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("listen for clients: %w", err)
		case err != nil:
			g.opt.Log.Warn("a client was not let in", "err", err)
			time.Sleep(acceptPause)
			continue
		}
		running.Go(func() { g.serve(ctx, c.(*net.TCPConn), d) })
	}
}

// Primary is the node to which newcomers go; empty: they have to wait.
func (g *Gateway) Primary() cluster.NodeName {
	g.mu.Lock()
	defer g.mu.Unlock()
	to, _ := g.m.primary()
	return to.Node
}

// believes reports whether a node is the primary, or may be the first one.
func (g *Gateway) believes(n cluster.NodeName) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	to, _ := g.m.primary()
	return to.Node == n || g.m.ours == ""
}

// Shut says which node shuts this gateway out, and why; empty: none does.
func (g *Gateway) Shut() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.m.shut()
}

// Mixed says which nodes belong to different clusters, and what to do; empty: none.
func (g *Gateway) Mixed() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.m.mixed()
}

// Unlinked says of each node to which there is no link why that is so; empty: there is a link to each, or the first dials go on.
func (g *Gateway) Unlinked() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	var all []string
	for _, n := range slices.Sorted(maps.Keys(g.unlinked)) {
		all = append(all, fmt.Sprintf("no link to %s: %s", n, g.unlinked[n]))
	}
	return strings.Join(all, "; ")
}

// step takes an event that concerns a client.
func (g *Gateway) step(e Event) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.do(g.m.Step(e))
}

// news takes an event that concerns a link, and logs what changes for clients.
func (g *Gateway) news(e Event) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, k := range g.kept {
		signal(k.wake)
	}
	shut, mixed, ours := g.m.shut(), g.m.mixed(), g.m.ours
	if ended := g.do(g.m.Step(e)); ended > 0 {
		g.opt.Log.Info("sessions leave their server, because it is no longer the one to use", "sessions", ended)
	}
	if _, heard := e.(Heard); heard {
		g.holds.Store(g.m.holds())
		g.report()
	}
	if _, linked := e.(LinkUp); linked || len(g.m.nodes) == 0 || g.m.ours != ours {
		g.tls = nil // the node may have begun anew with other names, or belong to another cluster
	}
	if why := g.m.mixed(); why != "" && why != mixed {
		g.opt.Log.Warn("the nodes belong to different clusters", "reason", why)
	}
	if why := g.m.shut(); why != "" && why != shut {
		g.opt.Log.Warn("a node shuts this gateway out", "reason", why)
	}
	switch to, ok := g.m.primary(); {
	case ok && (to.Node != g.led.Node || to.epoch != g.led.epoch):
		g.opt.Log.Info("clients are led to the primary", "peer", string(to.Node), "epoch", uint64(to.epoch))
		g.led = to
	case !ok && g.led.Node != "":
		g.opt.Log.Info("no primary serves: new clients wait")
		g.led = Target{}
	}
}

// report makes the links say how the gateway is, if the primary waits for that. The lock is held.
func (g *Gateway) report() {
	if g.holds.Load() {
		for _, l := range g.links {
			l.report = true
			signal(l.due)
		}
	}
}

// do carries out actions, with the lock held. Nothing in it blocks. It counts the sessions that it ends.
func (g *Gateway) do(actions []Action) (ended int) {
	for _, a := range actions {
		switch a := a.(type) {
		case Ask:
			if l := g.links[a.Link]; l != nil {
				l.question = a.Question
				signal(l.due)
			}
		case Dial:
			g.sessions[a.Client].order(a)
		case Hang:
			g.sessions[a.Client].order(a)
		case Speak:
			g.sessions[a.Client].order(a)
		case End:
			if a.Abort {
				g.abort(g.sessions[a.Client])
			}
			g.sessions[a.Client].end()
			ended++
		}
	}
	return ended
}

// enter gives a client that has spoken a number; nil: there are too many.
func (g *Gateway) enter(client *net.TCPConn, d Door) *session {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.sessions) >= g.most {
		return nil
	}
	g.lastID++
	s := &session{id: g.lastID, client: client, orders: make(chan order, 1)}
	g.sessions[s.id] = s
	from, _, _ := net.SplitHostPort(client.RemoteAddr().String()) // always an address
	g.do(g.m.Step(Spoke{Client: s.id, Door: d, From: from}))
	return s
}

// leave ends what there is of a client.
func (g *Gateway) leave(s *session) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.do(g.m.Step(Gone{Client: s.id}))
	delete(g.sessions, s.id)
}

// waited counts a client that got a server after a while.
func (g *Gateway) waited(d Door, took time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ports[d].Waited++
	g.ports[d].WaitedMS += uint64(took.Milliseconds())
}

// refused counts a client that got none.
func (g *Gateway) refused(d Door, why string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ports[d].Refused[why]++
}

// self is how the gateway describes itself to the nodes.
func (g *Gateway) self() *view.Gateway {
	g.mu.Lock()
	defer g.mu.Unlock()
	v, alone := &view.Gateway{Name: g.opt.Name}, 0
	for _, k := range g.kept {
		if k.open.Load() {
			v.Open++
		}
		if k.alone.Load() {
			alone++
		}
	}
	for d, p := range g.ports {
		if p.Clients, p.Waiting = g.m.Count(Door(d)); Door(d) == ToPrimary {
			p.Clients += alone
		}
		p.Refused = maps.Clone(p.Refused)
		v.Ports = append(v.Ports, p)
	}
	return v
}
