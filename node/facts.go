// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/doctor"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgctl/replication/discarded"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// facts returns this node's diagnostics for `pgquorum doctor`.
func (n *node) facts(ctx context.Context) (f status.Facts) {
	v := apiNode{n}.View()
	packets := make(chan []status.Check, 1)
	go func() { packets <- checkPackets(ctx, n.tr.Load()) }()
	pg := n.opt.Postgres
	f = doctor.Inspect(doctor.DataLocation{DataDir: pg.DataDir, StateDir: pg.StateDir, Args: n.pg.Args(), User: pg.Superuser, IsScript: kit.IsScript(pg.BinDir)})
	if v.OwnFollower() == nil { // the nodes of a standby cluster do not connect to each other's Postgres
		f.Checks = append(f.Checks, portProbe{view: apiNode{n}.View, dial: dialPort}.check(ctx))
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

const packetsTimeout = 2 * time.Second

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
