// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"context"
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Fault is a failure or planned stop of the primary.
type Fault struct {
	Name   string
	Inject func(ctx context.Context, c *Cluster, primary string) error // returns when its effect is proven
	Heal   func(docker.Container, context.Context) error               // nil if the system and Docker recover unaided
}

// Faults lists the compared faults in page order.
var Faults = []Fault{
	{"container killed", onPrimary(docker.Container.KillInit), nil}, // its restart policy brings it back
	{"postmaster killed", killPostmaster, nil},
	{"container frozen", onPrimary(docker.Container.Pause), docker.Container.Unpause},
	{"network partition", onPrimary(docker.Container.Disconnect), docker.Container.Reconnect},
	{"planned switchover", switchover, nil},
	{"docker stop", onPrimary(stop), docker.Container.Restart},
}

func onPrimary(do func(docker.Container, context.Context) error) func(context.Context, *Cluster, string) error {
	return func(ctx context.Context, c *Cluster, primary string) error { return do(c.at[primary], ctx) }
}

func stop(c docker.Container, ctx context.Context) error {
	_, err := c.Stop(ctx, time.Minute)
	return err
}

func killPostmaster(ctx context.Context, c *Cluster, primary string) error {
	_, err := c.Sh(ctx, primary, `p=$(head -1 $PGDATA/postmaster.pid) && kill -9 $p && while kill -0 $p 2>/dev/null; do sleep 0.01; done`)
	return err
}

// switchover requests a switchover and waits for it, because some systems return before it is done.
func switchover(ctx context.Context, c *Cluster, primary string) error {
	if _, err := c.Sh(ctx, primary, c.switchover); err != nil {
		return err
	}
	return docker.Wait(ctx, "another primary", func(ctx context.Context) error {
		for _, n := range Nodes {
			if recovers, err := c.SQL(ctx, n, "select pg_is_in_recovery()"); err == nil && recovers == "f" && n != primary {
				return nil
			}
		}
		return errors.New("no other node is primary")
	})
}
