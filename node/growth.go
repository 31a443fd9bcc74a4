// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/volume/growth"
)

// The node's steps when a node in place grows: see package growth. The peers get no offer, because there is a cluster
// already, which they join afterwards.

// errGrown ends a node whose volume has the data and the state of the node in place now.
var errGrown = errors.New("the node starts again as the member that it was in place")

func (n *node) growth() growth.Volume {
	return growth.Volume{DataDir: n.opt.Postgres.DataDir, StateDir: n.opt.Postgres.StateDir}
}

// grow adopts the data, once nothing speaks against it.
func (n *node) grow(ctx context.Context) (stopped bool, err error) {
	var logged waitLog
	for {
		why := n.adoptionBlocker(ctx)
		if why == "" && n.entry.begin() {
			break
		}
		if why == "" {
			why = withdrawn
		}
		// As in a bootstrap, because the script deploy knows a refusal by these words.
		n.reportWaiting(&logged, waitReason{why: "form a cluster: waiting for " + string(n.opt.Agent.Name) + ": " + why})
		select {
		case <-ctx.Done():
			return true, nil
		case <-n.opt.Stop:
			return true, nil
		case <-time.After(adoptionRetryInterval):
		}
	}
	if n.adopt(ctx, true) {
		return true, nil
	}
	return false, errGrown
}

// finishGrowth creates the cluster's role, before raft can order a start of Postgres. A node in place cannot rotate its
// keys, so those of the genesis hold.
func (n *node) finishGrowth(ctx context.Context) error {
	g, err := n.files.genesis()
	if err != nil {
		return err
	}
	s, err := cluster.DecodeState(g.State)
	if err != nil {
		return err
	}
	credentials, err := n.credentials(s)
	if err != nil {
		return err
	}
	n.pg.SetCredentials(credentials)
	if err := n.server.pg.Prepare(ctx); err != nil {
		return err
	}
	n.adoption.reportDue.Store(true)
	return n.growth().Finish()
}
