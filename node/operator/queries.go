// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"context"
	"fmt"

	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// Facts returns the diagnostics for `pgquorum doctor`, of this node or of a linked peer.
func (s *Service) Facts(ctx context.Context, name string) (status.Facts, error) {
	if name == "" || name == string(s.opt.Name) {
		return s.node.Facts(ctx), nil
	}
	return s.askPeer[status.Facts](ctx, cluster.NodeName(name), cluster.Request{Op: cluster.OpFacts})
}

// Operation asks a peer for the state of a command that it received in SQL.
func (s *Service) Operation(ctx context.Context, name, id string) (sql.Operation, error) {
	return s.askPeer[sql.Operation](ctx, cluster.NodeName(name), cluster.Request{Op: cluster.OpRequestResult, Transaction: id})
}

// NodeConfig returns the configuration of this node, or of a linked peer. A witness answers with the primary's.
func (s *Service) NodeConfig(ctx context.Context, name string) (c cluster.NodeConfig, err error) {
	state := s.node.State()
	if state == nil {
		return c, ErrNotFormed
	}
	if name == "" && s.opt.Witness {
		name = string(state.NameOf(state.Primary()))
	}
	if name == "" || (name == string(s.opt.Name) && !s.opt.Witness) {
		return s.opt.Config.DescribeConfig(), nil
	}
	if err := checkDataNode(state, cluster.NodeName(name)); err != nil {
		return c, err
	}
	ctx, cancel := context.WithTimeout(ctx, peerWait)
	defer cancel()
	return s.askPeer[cluster.NodeConfig](ctx, cluster.NodeName(name), cluster.Request{Op: cluster.OpNodeConfig})
}

// Client returns the client of a backend on a node. The default is the primary, or else this node.
func (s *Service) Client(ctx context.Context, name string, pid uint32) (found status.Client, err error) {
	ctx, cancel := context.WithTimeout(ctx, peerWait)
	defer cancel()
	v := s.node.View()
	if name == "" && v.State != nil && v.ServingPrimary() != 0 {
		name = string(v.State.NameOf(v.ServingPrimary()))
	}
	switch {
	case name == "" || name == string(v.Name):
		name = string(v.Name)
		found, err = s.node.Client(ctx, pid)
	case v.State == nil:
		return found, fmt.Errorf("this node cannot ask %s: run the command there", name)
	default:
		if err := checkDataNode(v.State, cluster.NodeName(name)); err != nil {
			return found, err
		}
		found, err = s.askPeer[status.Client](ctx, cluster.NodeName(name), cluster.Request{Op: opClient, PID: pid})
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", name, err)
	}
	return found, err
}
