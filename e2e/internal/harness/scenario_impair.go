// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"errors"
	"fmt"

	"github.com/pgquorum/pgquorum/e2e/internal/shaper"
	"github.com/pgquorum/pgquorum/tools/impair"
)

// Impair worsens the links between some nodes, or all, and the others that run. Clients are not affected.
func (c *ScenarioCluster) Impair(ctx context.Context, dir impair.Direction, link impair.Link, nodes ...string) error {
	hosts := map[string]shaper.Host{}
	for _, n := range c.targets(ctx, nil, true) {
		box, err := c.findContainer(ctx, n)
		if err != nil {
			return err
		}
		if hosts[n], err = shaper.HostOf(ctx, box); err != nil {
			return err
		}
	}
	return InParallel(c.targets(ctx, nodes, true), func(n string) (err error) {
		host, up := hosts[n]
		if !up {
			return fmt.Errorf("%s is down", n)
		}
		var peers []shaper.Host
		for _, h := range hosts {
			if h != host {
				peers = append(peers, h)
			}
		}
		for _, d := range dir.Each() {
			err = errors.Join(err, c.worsen(ctx, host, d, link, peers))
		}
		return err
	})
}

type wireKey struct {
	host string
	dir  impair.Direction
}

func (c *ScenarioCluster) worsen(ctx context.Context, host shaper.Host, dir impair.Direction, link impair.Link, peers []shaper.Host) (err error) {
	key := wireKey{host.ID, dir}
	c.Mu.Lock()
	wire := c.wires[key]
	c.Mu.Unlock()
	if wire == nil {
		if wire, err = shaper.Insert(ctx, host, dir, peers); err != nil {
			return err
		}
		c.Mu.Lock()
		c.wires[key], c.heals = wire, append(c.heals, wire.Remove)
		c.Mu.Unlock()
	}
	wire.Worsen(link)
	for _, peer := range peers {
		from, to := host, peer
		if dir == impair.In {
			from, to = peer, host
		}
		err = errors.Join(err, shaper.Prove(ctx, from, to, link))
	}
	return err
}

// ThrottleDisk limits the writes of some nodes, or all, to their volumes.
func (c *ScenarioCluster) ThrottleDisk(ctx context.Context, iops int, nodes ...string) error {
	return InParallel(c.targets(ctx, nodes, true), func(n string) error {
		box, err := c.findContainer(ctx, n)
		if err != nil {
			return err
		}
		heal, err := shaper.ThrottleDisk(ctx, box, "/var/lib/postgresql", iops)
		c.recordHeal(heal)
		return err
	})
}
