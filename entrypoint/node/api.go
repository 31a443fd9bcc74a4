// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cli/doctor"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgctl/discarded"
	keys "github.com/pgquorum/pgquorum/store"
)

// apiNode shows a node to package api.
type apiNode struct{ n *node }

// View is the agent's, with what only the network knows. Before there is an agent it says what the node waits for.
func (a apiNode) View() *view.View {
	n := a.n
	v := &view.View{Name: n.opt.Agent.Name, Self: n.opt.Agent.Self, Version: n.opt.Agent.Program.Version, Now: Now()}
	if f := n.forming.Load(); f != nil {
		v.Forming, v.Aside = f.why, f.inactive
	}
	l := n.links.loop()
	if l == nil {
		return v
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if err := l.Ask(ctx, func(m *agent.Machine) { v = m.View() }); err != nil {
		v.Now = 0
		return v
	}
	runs, at := map[cluster.Incarnation]string{}, map[cluster.Incarnation]string{}
	for _, l := range n.tr.Load().Links() {
		runs[l.Peer.Node] = l.Peer.Version
		if host, _, err := net.SplitHostPort(l.RemoteAddress); err == nil && l.Dialled {
			at[l.Peer.Node] = host
		}
	}
	for i := range v.Peers {
		v.Peers[i].Version, v.Peers[i].Host = runs[v.Peers[i].Inc], at[v.Peers[i].Inc]
	}
	v.Applied = n.fsm.Applied() // the agent does not hear of entries for the store
	v.Unreached, v.Gateways = n.tr.Load().Unreached(), n.gateways.Gateways()
	return v
}

// viewCacheTTL is how old an answer on the network side may be.
const viewCacheTTL = 50 * time.Millisecond

// cachedAPINode answers from one View for a moment. Each View takes time of the agent's loop, which renews the lease, and anybody who
// reaches the port, or may use the functions in SQL, may ask.
type cachedAPINode struct {
	apiNode
	mu   sync.Mutex
	at   time.Duration
	view *view.View
}

func (r *cachedAPINode) View() *view.View {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := Now(); r.view == nil || now-r.at >= viewCacheTTL { // this clock goes on while the machine sleeps
		r.view, r.at = r.apiNode.View(), now
	}
	return r.view
}

// Request carries out an order. Whoever gave it sees then what has come of it.
func (r *cachedAPINode) Request(ctx context.Context, o cluster.Request) (cluster.Response, error) {
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.view = nil
	}()
	return r.apiNode.Request(ctx, o)
}

// caCertificate is the certificate by which clients verify Postgres; empty: it is not known yet.
func (n *node) caCertificate() []byte {
	if s := n.fsm.State(); s != nil {
		if c, err := n.credentials(s); err == nil {
			return c.Root
		}
	}
	return nil
}

// Request carries out an operator's order. Before a recovery he reads how old the data are.
func (a apiNode) Request(ctx context.Context, r cluster.Request) (cluster.Response, error) {
	if a.n.shell == nil { // this node stands aside
		return cluster.Response{}, errNotReady
	}
	res, err := a.n.shell.request(ctx, r)
	res.Msg = a.lossNotes(ctx, r, res) + res.Msg
	return res, err
}

// facts are what a node finds around itself: this one, or another one that is linked.
func (n *node) facts(ctx context.Context, name string) (f status.Facts, err error) {
	if name == "" || name == string(n.opt.Agent.Name) {
		v := apiNode{n}.View()
		pg := n.opt.Postgres
		f = doctor.Look(doctor.Place{DataDir: pg.DataDir, StateDir: pg.StateDir, Args: n.pg.Args(), User: pg.Superuser})
		f.Checks = append(f.Checks, checkPeerPorts(ctx, v))
		for _, d := range n.pg.Discarded() {
			f.Discarded = append(f.Discarded, toStatusDiscarded(d))
		}
		return f, nil
	}
	err = n.queryPeer(ctx, name, cluster.Request{Op: cluster.OpFacts}, &f)
	return f, err
}

// toStatusDiscarded is what was discarded, as package api shows it.
func toStatusDiscarded(d discarded.Summary) status.Discarded {
	out := status.Discarded{
		At: d.At, Epoch: uint64(d.Epoch), Acked: d.Acked, Dir: d.Dir, Bytes: d.Bytes, Left: d.Left, Why: d.Why,
		Transactions: d.Transactions, More: d.More, First: d.First, Last: d.Last, Others: d.Others, Schema: d.Schema,
	}
	for _, t := range d.Tables {
		out.Tables = append(out.Tables, status.DiscardedTable(t))
	}
	return out
}

// countDiscarded counts the transactions that were set aside since a moment.
func (s *shell) countDiscarded(since time.Time) {
	for _, d := range s.n.pg.Discarded() {
		if d.At >= since.UnixMilli() {
			s.n.counters.Discarded(d.Transactions)
		}
	}
}

// peerOperation asks another node how an order went that it was given in SQL.
func (n *node) peerOperation(ctx context.Context, name, id string) (o sql.Operation, err error) {
	err = n.queryPeer(ctx, name, cluster.Request{Op: cluster.OpOrder, Transaction: id}, &o)
	return o, err
}

// queryPeer asks another node for what only that one knows.
func (n *node) queryPeer(ctx context.Context, name string, r cluster.Request, into any) error {
	if n.links.loop() == nil {
		return errNotReady
	}
	a, err := n.shell.roundTrip(ctx, r, func(r cluster.Request) {
		if !n.sendTo(cluster.NodeName(name), cluster.Envelope{Request: &r}) {
			n.shell.Answer(cluster.Response{ID: r.ID, Msg: "there is no link to it"})
		}
	})
	switch {
	case err != nil:
		return err
	case !a.OK:
		return errors.New(a.Msg)
	}
	return json.Unmarshal([]byte(a.Msg), into)
}

// answerPeer answers what another node has asked.
func (n *node) answerPeer(to cluster.NodeName, r cluster.Request) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*dialTimeout)
	defer cancel()
	var found any
	var err error
	switch {
	case r.Op == cluster.OpFacts:
		found, err = n.facts(ctx, "")
	case n.links.loop() == nil: // there may be no server yet
		err = errNotReady
	default:
		found, err = n.sqlServer.Operation(r.Transaction)
	}
	a := cluster.Response{ID: r.ID, OK: err == nil}
	if err != nil {
		a.Msg = err.Error()
	} else {
		text, _ := json.Marshal(found) // plain values: it cannot fail
		a.Msg = string(text)
	}
	n.sendTo(to, cluster.Envelope{Response: &a})
}

func (n *node) sendTo(to cluster.NodeName, env cluster.Envelope) (sent bool) {
	env.ClusterID, env.From, env.Boot = *n.clusterID.Load(), n.opt.Agent.Self, n.opt.Agent.Boot
	return n.tr.Load().SendName(to, env.Encode())
}

const dialTimeout = time.Second

// checkPeerPorts says whether this node reaches the Postgres of the others, as it has to when one of them becomes primary.
func checkPeerPorts(ctx context.Context, v *view.View) status.Check {
	c := status.Check{Name: "ports", State: doctor.OK}
	var bad, down []string
	reached := 0
	var mu sync.Mutex
	var dials sync.WaitGroup
	for _, p := range v.Peers {
		if v.State != nil {
			if m := v.State.Member(p.Inc); m == nil || m.Witness { // nil: it was removed, or a new volume has taken its place
				continue
			}
		}
		if p.Host == "" || p.Status == nil || p.Status.Port == 0 || p.Status.Role == cluster.RoleDown {
			down = append(down, string(p.Name))
			continue
		}
		dials.Go(func() {
			d := net.Dialer{Timeout: dialTimeout}
			conn, err := d.DialContext(ctx, "tcp", net.JoinHostPort(p.Host, strconv.Itoa(p.Status.Port)))
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				bad = append(bad, fmt.Sprintf("%s (%v)", p.Name, err))
				return
			}
			_ = conn.Close()
			reached++
		})
	}
	dials.Wait()
	switch {
	case len(bad) > 0:
		c.State, c.Text = doctor.Trouble, "does not reach the Postgres of "+strings.Join(bad, ", ")+": open that port between the nodes"
	case len(down) > 0:
		slices.Sort(down) // a node with a new volume is there twice
		c.State, c.Text = doctor.Unknown, "no Postgres to be reached on "+strings.Join(slices.Compact(down), ", ")
	case reached == 0:
		c.Text = "no other node has Postgres"
	default:
		c.Text = "each reaches the Postgres of the others"
	}
	return c
}

// startStoreService takes requests for the store from now on. They go past the agent, which has leases to renew.
func (n *node) startStoreService() {
	n.kv = keys.NewDesk(&n.fsm.Store, n.opt.Agent.Boot.ID)
	n.fsm.Stored = n.kv.Applied
	n.kv.Leads = n.isLeader.Load
	n.kv.Propose = func(c cluster.StoreCommand) error { return n.raft.Propose(cluster.Command{Store: &c}.Encode()) }
	n.kv.Closed = func() string {
		switch s := n.fsm.State(); {
		case n.links.loop() == nil || s == nil:
			return errNotReady.Error()
		case s.Level < cluster.LevelStore:
			return "some nodes run an older version, which does not know the store: update them first"
		case !n.hasLeader.Load():
			return "no majority of the nodes is in reach"
		}
		return ""
	}
}
