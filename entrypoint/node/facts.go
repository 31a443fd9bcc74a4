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

	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cli/doctor"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgctl/discarded"
)

// facts returns the diagnostics for `pgquorum doctor`, of this node or of a linked peer.
func (n *node) facts(ctx context.Context, name string) (f status.Facts, err error) {
	if name == "" || name == string(n.opt.Agent.Name) {
		v := apiNode{n}.View()
		pg := n.opt.Postgres
		f = doctor.Inspect(doctor.DataLocation{DataDir: pg.DataDir, StateDir: pg.StateDir, Args: n.pg.Args(), User: pg.Superuser})
		if v.OwnFollower() == nil { // the nodes of a standby cluster do not connect to each other's Postgres
			f.Checks = append(f.Checks, checkPeerPorts(ctx, v))
		}
		for _, d := range n.pg.Discarded() {
			f.Discarded = append(f.Discarded, toStatusDiscarded(d))
		}
		return f, nil
	}
	err = n.queryPeer(ctx, name, cluster.Request{Op: cluster.OpFacts}, &f)
	return f, err
}

// toStatusDiscarded converts a summary of discarded transactions to its API form.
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

const dialTimeout = time.Second

// checkPeerPorts checks that this node reaches its peers' Postgres, as it must when one of them becomes primary.
func checkPeerPorts(ctx context.Context, v *view.View) status.Check {
	c := status.Check{Name: "ports", State: doctor.OK}
	var bad, down []string
	reached := 0
	var mu sync.Mutex
	var dials sync.WaitGroup
	for _, p := range v.Peers {
		if v.State != nil {
			if m := v.State.Member(p.Inc); m == nil || m.Witness { // nil: removed, or replaced by a new volume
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
		slices.Sort(down) // a node with a new volume is listed twice
		c.State, c.Text = doctor.Unknown, "cannot reach Postgres on "+strings.Join(slices.Compact(down), ", ")
	case reached == 0:
		c.Text = "no other node has Postgres"
	default:
		c.Text = "each reaches the Postgres of the others"
	}
	return c
}

// peerOperation asks a peer for the outcome of an operation that was requested there in SQL.
func (n *node) peerOperation(ctx context.Context, name, id string) (o sql.Operation, err error) {
	err = n.queryPeer(ctx, name, cluster.Request{Op: cluster.OpRequestResult, Transaction: id}, &o)
	return o, err
}

// queryPeer sends a request to a peer and decodes the JSON in its response.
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

// answerPeer answers a peer's queryPeer.
func (n *node) answerPeer(to cluster.NodeName, r cluster.Request) {
	limit := 2 * dialTimeout
	if isConfigOp(r.Op) {
		limit = configRequestWait
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	var found any
	var err error
	switch {
	case r.Op == cluster.OpFacts:
		found, err = n.facts(ctx, "")
	case n.links.loop() == nil: // there may be no server yet
		err = errNotReady
	case r.Op == cluster.OpRequestResult:
		found, err = n.sqlServer.Operation(r.Transaction)
	case n.opt.Agent.Witness:
		err = errWitness
	case r.Op == opClient:
		found, err = gatewayClients{n}.findHere(ctx, r.PID)
	case r.Op == cluster.OpNodeConfig:
		found = n.pg.DescribeConfig()
	default:
		found = n.executeConfigRequest(ctx, r)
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
