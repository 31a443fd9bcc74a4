// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// `pgquorum demote` turns a cluster that takes writes into a standby cluster, which follows another site. That is
// final: Demote is the last command that raft applies, so no primary can be elected after it. Every reachable data node
// is therefore asked first whether it could follow that site. The command names the epoch, the term of the present
// primary, and has no effect if that has changed meanwhile.

// opPrepareDemotion asks a member whether it could follow the other site.
const opPrepareDemotion cluster.Op = "prepare demotion"

func (s *Service) prepareDemotion(ctx context.Context, r cluster.Request) cluster.Response {
	if err := s.node.PrepareDemotion(ctx, r); err != nil {
		return refusal(fmt.Errorf("%s: %w", s.opt.Name, err))
	}
	return cluster.OutcomeDone.Response("")
}

func (s *Service) whyNotDemote(v *view.View) error {
	switch {
	case s.opt.Witness:
		return errOnWitness
	case v.ServingPrimary() == 0:
		return errors.New("no primary is serving: see pgquorum status")
	case v.State.WayBack != nil: // data is still kept to roll back an upgrade or a restore
		return fmt.Errorf("the last %s could not be undone afterwards: run pgquorum %[1]s --finish first", v.State.WayBack.Op())
	}
	return v.State.RequireLevel(cluster.LevelDemote)
}

// demote returns once the demotion is final (PROTOCOL 23.12). This service ends with the cluster, so the client waits for the rest.
func (s *Service) demote(ctx context.Context, r cluster.Request) cluster.Response {
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	v := s.node.View()
	const final = "the demotion is final, and the primary shuts down"
	if v.State != nil && v.State.Demoted != nil {
		return cluster.OutcomeDone.Response(final)
	}
	if err := s.whyNotDemote(v); err != nil {
		return refusal(err)
	}
	r.Op = opPrepareDemotion
	for _, m := range v.State.Members {
		if m.Witness || !v.Linked(m.Inc) {
			continue
		}
		if a := s.executeOn(ctx, m.Name, r); !a.OK {
			return cluster.OutcomeRefused.Response(a.Reason())
		}
	}
	return s.proposeEnd(ctx, v.State, cluster.Demote{Epoch: v.Epoch().Epoch, MayLose: r.MayLose}, final)
}

// proposeEnd proposes the last command of the cluster, and answers with final once it is applied.
func (s *Service) proposeEnd(ctx context.Context, now *cluster.State, c cluster.Demote, final string) cluster.Response {
	var last time.Time
	decided := waitFor(ctx, configCommitWait, func() bool {
		if time.Since(last) > proposeInterval {
			last = time.Now()
			s.node.Propose(cluster.Command{Demote: &c})
		}
		now = s.node.State()
		return now.Demoted != nil || now.Epoch().Epoch != c.Epoch
	})
	switch {
	case !decided:
		return cluster.OutcomeUnknown.Response("no majority of the nodes has confirmed it; it may still take effect: see pgquorum status")
	case now.Demoted == nil:
		return refusal(errors.New("the primary has changed meanwhile: try again"))
	}
	return cluster.OutcomeDone.Response(final)
}
