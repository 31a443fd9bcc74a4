// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cli/doctor"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgctl/discarded"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// facts returns this node's diagnostics for `pgquorum doctor`.
func (n *node) facts(ctx context.Context) (f status.Facts) {
	v := apiNode{n}.View()
	packets := make(chan []status.Check, 1)
	go func() { packets <- checkPackets(ctx, n.tr.Load()) }()
	pg := n.opt.Postgres
	f = doctor.Inspect(doctor.DataLocation{DataDir: pg.DataDir, StateDir: pg.StateDir, Args: n.pg.Args(), User: pg.Superuser})
	if v.OwnFollower() == nil { // the nodes of a standby cluster do not connect to each other's Postgres
		f.Checks = append(f.Checks, checkPeerPorts(ctx, v))
	}
	f.Checks = append(f.Checks, <-packets...)
	if n.server != nil {
		f.Checks = append(f.Checks, checkPageFormat(pg.DataDir)...)
	}
	for _, d := range n.pg.Discarded() {
		f.Discarded = append(f.Discarded, toStatusDiscarded(d))
	}
	return f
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

const (
	dialTimeout    = time.Second
	packetsTimeout = 2 * time.Second
)

// checkPackets looks for a path with a wrong MTU. Other checks report the peers that do not answer at all.
func checkPackets(ctx context.Context, tr *transport.Transport) []status.Check {
	if tr == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, packetsTimeout)
	defer cancel()
	c := status.Check{Name: "packets", State: doctor.OK, Text: "no path to a node that answers loses large packets"}
	if lossy := tr.CheckPaths(ctx); len(lossy) > 0 {
		c.State, c.Text = doctor.Trouble, "large packets to or from "+strings.Join(lossy, ", ")+
			" are lost, while small ones arrive: lower the MTU of the containers' network to that of the path, or let ICMP through"
	}
	return []status.Check{c}
}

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
