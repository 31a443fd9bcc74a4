// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"fmt"
	"slices"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/clientauth"
)

// opClient asks a peer for the status.Client of Request.PID.
const opClient cluster.Op = "client"

// gatewayClients joins what Postgres and the gateways know about clients (PROTOCOL 16.23, 16.24).
type gatewayClients struct{ n *node }

func (c gatewayClients) check(ctx context.Context, r clientauth.Request) (clientauth.Verdict, error) {
	return c.n.clients.Check(ctx, r)
}

// missedRules returns the rules that some linked gateway does not apply to its clients.
func (c gatewayClients) missedRules(linked []view.Gateway) []string {
	if !slices.ContainsFunc(linked, func(g view.Gateway) bool { return !g.HBA }) {
		return nil
	}
	return c.n.clients.AddressRules()
}

// warn adds the missed rules to the response of hba add.
func (c gatewayClients) warn(ctx context.Context, op cluster.Op, r cluster.Response) cluster.Response {
	if op == cluster.OpHBAAdd && r.OK && c.n.clients != nil {
		c.n.clients.Refresh(ctx)
		if missed := c.missedRules(c.n.gateways.Gateways()); len(missed) > 0 {
			r.Msg += ". " + status.DescribeMissedRules(missed)
		}
	}
	return r
}

// find returns the client of a backend on a node. The default is the primary, or else this node.
func (c gatewayClients) find(ctx context.Context, name string, pid uint32) (found status.Client, err error) {
	ctx, cancel := context.WithTimeout(ctx, configWait)
	defer cancel()
	v := apiNode(c).View()
	if name == "" && v.State != nil && v.ServingPrimary() != 0 {
		name = string(v.State.NameOf(v.ServingPrimary()))
	}
	switch {
	case name == "" || name == string(v.Name):
		name = string(v.Name)
		found, err = c.findHere(ctx, pid)
	case v.State == nil:
		return found, fmt.Errorf("this node cannot ask %s: run the command there", name)
	default:
		if err := checkDataNode(v.State, cluster.NodeName(name)); err != nil {
			return found, err
		}
		err = c.n.queryPeer(ctx, name, cluster.Request{Op: opClient, PID: pid}, &found)
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", name, err)
	}
	return found, err
}

func (c gatewayClients) findHere(ctx context.Context, pid uint32) (status.Client, error) {
	b, err := c.n.clients.Backend(ctx, pid)
	if err != nil {
		return status.Client{}, err
	}
	found := status.Client{Node: string(c.n.opt.Agent.Name), PID: pid, Address: b.From.Addr().String(), Port: b.From.Port()}
	behind, err := c.n.gateways.FindClient(ctx, b)
	if behind.IsValid() {
		found.Gateway, found.Address, found.Port = found.Address, behind.Addr().String(), behind.Port()
	}
	return found, err
}
