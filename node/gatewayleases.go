// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/printable"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// When a gateway's machine loses power, nothing closes its connections, and its sessions would keep their locks until TCP
// gives up. So each gateway holds a lease from the node, which ends its backends when that has run out (PROTOCOL 16.52 to 16.55).

// endingPause is the time between two attempts to end backends.
const endingPause = 200 * time.Millisecond

// gatewayLeases is the gateway.LeaseHost of a node with Postgres.
type gatewayLeases struct {
	n        *node
	backends *pgctl.ClaimedBackends
}

// grantLeases makes the node grant leases, unless it is in place. That node can die alone, and leave a backend stopped.
func (n *node) grantLeases(p *pgctl.Postgres) {
	if n.inPlace == nil {
		n.gateways.Leases = gateway.NewLeases(gatewayLeases{n, pgctl.NewClaimedBackends(p, n.mayBeSuspended)})
	}
}

// mayBeSuspended reports whether PID 1 or the watchdog may have stopped Postgres for lack of a lease (PROTOCOL 4.5).
func (n *node) mayBeSuspended() bool {
	dog := n.watchdog.Load()
	return n.opt.Children.Suspended() || (dog != nil && dog.Overdue())
}

func (g gatewayLeases) PrimaryLease() time.Duration {
	if state := g.n.fsm.State(); state != nil {
		return state.Lease()
	}
	return 0
}

func (g gatewayLeases) Serves(ctx context.Context) bool {
	s, err := g.n.service(ctx)
	return err == nil && (s.Writes || s.Holds)
}

func (g gatewayLeases) EndBackends(ctx context.Context, claims []clientauth.Claim, gone string) {
	if len(claims) == 0 {
		return
	}
	left, err := g.backends.Find(ctx, claims)
	for err != nil && !errors.Is(err, pgctl.ErrNotRunning) && poll.Sleep(ctx, endingPause) {
		left, err = g.backends.Find(ctx, claims)
	}
	if gone != "" && len(left) > 0 {
		gone = printable.Text(gone)
		g.n.log.Warn("a gateway is gone: ending its sessions", "gateway", gone, "sessions", len(left))
		g.n.loop.Post(agent.SessionsEnded{Cause: cluster.GatewayGone(gone, len(left))})
	}
	for len(left) > 0 {
		if left, err = g.backends.Terminate(ctx, left); err != nil {
			g.n.log.Debug("could not end a gateway's sessions yet", "err", err)
		}
		if !poll.Sleep(ctx, endingPause) {
			return
		}
	}
}
