// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// apiNode adapts a node to package api.
type apiNode struct{ n *node }

// View implements api.Node.
func (a apiNode) View() *view.View {
	v := a.observe()
	v.ClusterName, v.Project = a.n.opt.Config.GivenNames()
	v.Machines, v.DeployScript = a.n.links.machines.all(), a.n.opt.Config.DeployScript
	v.Pasted = a.n.opt.Config.Pasted != ""
	v.Machines[a.n.opt.Agent.Self] = a.n.opt.Config.Machine
	v.Postgres = config.DeclaredPostgres(a.n.opt.Postgres.Env)
	if a.n.opt.LogQueue != nil {
		v.DroppedLogLines = a.n.opt.LogQueue.Dropped().Total
	}
	transaction, multixact, known := a.n.idAges.Last()
	if known {
		v.IDAges = &view.IDAges{Transaction: transaction, Multixact: multixact}
	}
	return v
}

// observe returns the agent's view plus what only the transport knows. Before the agent runs, it reports what the node
// waits for.
func (a apiNode) observe() *view.View {
	n := a.n
	v := &view.View{Name: n.opt.Agent.Name, Self: n.opt.Agent.Self, Version: n.opt.Agent.Program.Version, Now: Now()}
	if question := n.mount.question(); question != "" { // the agent would only see that nodes are missing
		v.Forming, v.Aside = question, true
		return v
	}
	// The node is in no cluster, and f says what it waits for. Aside means that an operator has to decide.
	if f := n.forming.Load(); f != nil {
		v.Forming, v.Aside = f.why, f.inactive
		v.Plain = n.opt.Old.Plain
		if n.opt.Old.Left { // `pgquorum leave` has ended its cluster
			v.Forming, v.Aside = n.opt.Old.Waits, true
		}
		if f.witnessed != nil { // it is the witness of a standby cluster, and has these reports of its nodes
			listFollowers(v, f.witnessed)
		}
	}
	l := n.links.loop()
	if s := n.standby.Load(); s != nil { // a data node of a standby cluster, which follows another site
		s.describe(v)
		v.Gateways = n.gateways.Gateways()
		v.MissedRules = gatewayClients(a).missedRules(v.Gateways)
	}
	if l == nil {
		return v
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if err := l.Query(ctx, func(m *agent.Machine) { v = m.View() }); err != nil {
		v.Now = 0 // marks a view for which the agent has not answered
		return v
	}
	hellos, at := map[cluster.Incarnation]transport.Hello{}, map[cluster.Incarnation]string{}
	for _, l := range n.tr.Load().Links() {
		hellos[l.Peer.Node] = l.Peer
		if host, _, err := net.SplitHostPort(l.RemoteAddress); err == nil && l.Dialled {
			at[l.Peer.Node] = host
		}
	}
	for i := range v.Peers {
		p := &v.Peers[i]
		p.Version, p.Kernel, p.Host = hellos[p.Inc].Version, hellos[p.Inc].HostBootID, at[p.Inc]
	}
	v.Kernel = n.opt.KernelBoot
	v.Time, v.Local.AheadMS = time.Now(), n.links.clocks.ahead(Now())
	v.Applied = n.fsm.Applied() // the agent does not see the key-value store's entries
	v.Unreached, v.Refusals, v.Gateways = n.tr.Load().Unreached(), n.tr.Load().Refusals(), n.gateways.Gateways()
	v.MissedRules = gatewayClients(a).missedRules(v.Gateways)
	return v
}

// viewCacheTTL is how stale an answer over HTTP or SQL may be.
const viewCacheTTL = 50 * time.Millisecond

// cachedAPINode caches the View briefly. Each View takes time from the agent's loop, which renews the lease, and
// unauthenticated clients can request one.
type cachedAPINode struct {
	apiNode
	mu   sync.Mutex
	at   time.Duration
	view *view.View
}

func (r *cachedAPINode) View() *view.View {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := Now(); r.view == nil || now-r.at >= viewCacheTTL { // this clock includes suspend
		r.view, r.at = r.apiNode.View(), now
	}
	return r.view
}

// Request executes a request and invalidates the cache, so that the caller sees its effect.
func (r *cachedAPINode) Request(ctx context.Context, o cluster.Request) (cluster.Response, error) {
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.view = nil
	}()
	return r.apiNode.Request(ctx, o)
}

// Request executes an operator's request.
func (a apiNode) Request(ctx context.Context, r cluster.Request) (cluster.Response, error) {
	return a.n.operator.Execute(ctx, r)
}
