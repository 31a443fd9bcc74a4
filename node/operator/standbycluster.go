// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/follow"
)

// A standby cluster is a read-only copy of another site. Its nodes, the followers, run neither raft nor the agent that
// executes a member's commands. This file has the commands that work there all the same: restart, reinit, and changes
// of the configuration. Such a change is an amendment to the configuration that comes from the other site. One node
// makes it, and it counts once most data nodes have stored it.

// What a standby cluster's nodes ask of each other, where a member asks its agent.
const (
	opRestartFollower cluster.Op = "restart follower"
	opReinitFollower  cluster.Op = "reinit follower"
)

var (
	errPromoted  = errors.New("the standby cluster is being promoted")
	errOnWitness = errors.New("this node is a witness: run this command on a node with Postgres")
)

func (s *Service) following() bool { return s.node.Follower() != nil }

func (s *Service) executeInStandbyCluster(ctx context.Context, r cluster.Request) cluster.Response {
	v := s.node.View()
	switch {
	case v.State == nil:
		return refusal(errPromoted)
	case slices.ContainsFunc(v.Followers, func(f view.Follower) bool { return f.Name == r.Target && f.State == cluster.FollowUnreachable }):
		return refusal(fmt.Errorf("%s is not reachable", r.Target))
	case r.Op == cluster.OpDemote:
		return cluster.OutcomeDone.Response("this is a standby cluster already")
	case r.Op == cluster.OpRestart && r.Cancel:
		return refusal(errors.New("in a standby cluster, a restart ends with its command: interrupt that"))
	case r.Op == cluster.OpRestart:
		return s.restartFollowers(ctx, v, r.Target)
	case r.Op == cluster.OpReinit:
		r.Op = opReinitFollower
	case handlers()[r.Op] == nil:
		return refusal(fmt.Errorf("%s needs a primary, which a standby cluster has only after pgquorum promote", r.Op))
	}
	return s.route(ctx, r)
}

// isMajority reports whether a condition holds for most data nodes.
func isMajority(all []view.Follower, holds func(view.Follower) bool) bool {
	return 2*len(slices.DeleteFunc(slices.Clone(all), holds)) < len(all)
}

// routeAmendment lets one node make all changes, once it can have heard of the earlier ones (PROTOCOL 23.10). That is
// the StandbyLeader: the first node that streams from the source, or else the first that serves reads.
func (s *Service) routeAmendment(ctx context.Context, v *view.View, r cluster.Request) cluster.Response {
	if !isMajority(v.Followers, func(f view.Follower) bool { return f.State != cluster.FollowUnreachable }) {
		return refusal(errors.New("no majority of the data nodes is reachable"))
	}
	if v.StandbyLeader() == "" && v.State.Config().Version == 0 {
		return refusal(errors.New("this node has no copy of the source yet: see pgquorum status"))
	}
	return s.executeOn(ctx, cmp.Or(v.StandbyLeader(), s.opt.Name), r)
}

// amend commits a change of the configuration in a standby cluster, as proposeConfig does through raft.
func (s *Service) amend(ctx context.Context, config *follow.Config, c cluster.ChangeConfig, op cluster.Op, r cluster.ConfigRequest) (*cluster.ConfigVersion, error) {
	stored, err := config.Amend(c, op, r) // stored tells whether a node's amendments include this one
	if stored == nil {
		return nil, err
	}
	if !waitFor(ctx, configCommitWait, func() bool {
		return isMajority(s.node.View().Followers, func(f view.Follower) bool { return stored(f.Amendments) })
	}) {
		return nil, context.DeadlineExceeded
	}
	return &cluster.ConfigVersion{Version: c.From + 1, ID: c.ID}, nil
}

// restartFollowers restarts one node after the other, and stops at the first that does not come back.
func (s *Service) restartFollowers(ctx context.Context, v *view.View, only cluster.NodeName) cluster.Response {
	if only != "" {
		return s.route(ctx, cluster.Request{Op: opRestartFollower, Target: only})
	}
	var done []string
	var absent strings.Builder
	for _, f := range v.Followers {
		if f.State == cluster.FollowUnreachable {
			absent.WriteString(". " + string(f.Name) + " is not reachable")
			continue
		}
		if a := s.route(ctx, cluster.Request{Op: opRestartFollower, Target: f.Name}); !a.OK && len(done) == 0 {
			return a
		} else if !a.OK {
			return cluster.OutcomeFailed.Response("it stopped after " + strings.Join(done, ", ") + ": " + a.Reason())
		}
		done = append(done, string(f.Name))
	}
	return cluster.OutcomeDone.Response("Postgres was restarted on " + strings.Join(done, ", ") + absent.String())
}

func (s *Service) restartFollower(ctx context.Context, _ cluster.Request) cluster.Response {
	f, name := s.node.Follower(), string(s.opt.Name)
	if f == nil {
		return refusal(errPromoted)
	}
	before := s.configStatus(ctx)
	if before.Invalid != "" {
		return refusal(fmt.Errorf("the files of %s have an error: %s", name, before.Invalid))
	}
	if err := f.Restart(ctx); err != nil {
		return refusal(fmt.Errorf("%s: %w", name, err))
	}
	if !waitFor(ctx, requestWait, func() bool { now, _ := f.Status(); return now.Reads() }) {
		return cluster.OutcomeUnknown.Response(name + " serves no reads yet: see pgquorum status")
	}
	// A node holds a setting back if Postgres would not start with it.
	if now := s.configStatus(ctx); len(now.Held) > len(before.Held) {
		return cluster.OutcomeFailed.Response(fmt.Sprintf("%s has started without %s: %s", name, strings.Join(now.Held, ", "), now.HeldWhy))
	}
	return cluster.OutcomeDone.Response("Postgres was restarted on " + name)
}

func (s *Service) reinitFollower(ctx context.Context, r cluster.Request) cluster.Response {
	f := s.node.Follower()
	if f == nil {
		return refusal(errPromoted)
	}
	if err := f.Reinit(ctx, r.MayLose); err != nil {
		return refusal(fmt.Errorf("%s: %w", s.opt.Name, err))
	}
	return cluster.OutcomeDone.Response(string(s.opt.Name) + " is being cloned again, and keeps its old data at least until the clone streams")
}
