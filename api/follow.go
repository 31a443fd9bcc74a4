// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"net/url"
	"slices"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The health check, status and metrics of a standby cluster: a copy at another site, without a primary. Each of its
// data nodes, a follower, streams by itself from a server of the first site, the source. Patroni's tools expect one
// "standby leader" there, so one follower answers to that name, although it has no other duty.

// isStandbyLeader answers /standby-leader.
func isStandbyLeader(v *view.View, _ url.Values) checkResult {
	switch {
	case v.OwnFollower() == nil:
		return checkFailed("not a standby cluster")
	case v.StandbyLeader() != v.Name:
		return checkFailed("not the standby leader")
	}
	return checkPassed
}

func isStandbyWitness(v *view.View) bool { return slices.Contains(v.FollowWitnesses, v.Name) }

// followerHealth describes a node of a standby cluster in one line.
func followerHealth(f *view.Follower) string {
	return "a standby cluster; " + cmp.Or(f.Failure, f.Note, string(f.State)+" from "+f.Source)
}

func followers(v *view.View) (all []status.Follower) {
	for _, f := range v.Followers {
		out := status.Follower{
			Name: string(f.Name), State: string(f.State), Source: f.Source, Leader: f.Name == v.StandbyLeader(),
			Task: f.Note, RetainedBytes: f.Retained, DataCopy: f.DataCopy, Config: memberConfig(f.Config, false),
		}
		if f.Replayed != 0 {
			out.LSN = f.Replayed.String()
		}
		if f.LagKnown {
			out.LagBytes, out.LagMS = new(f.LagBytes), new(f.LagMS)
		}
		all = append(all, out)
	}
	return all
}

func followGauges() []metric {
	ifFollowing := func(value func(*view.Follower) (n float64, known bool)) func(*view.View, func(float64, ...string)) {
		return func(v *view.View, emit func(float64, ...string)) {
			if f := v.OwnFollower(); f != nil {
				if n, known := value(f); known {
					emit(n)
				}
			}
		}
	}
	return []metric{
		{
			"pgquorum_following", nil, "1 on a node of a standby cluster.",
			boolSeries(func(v *view.View) bool { return v.OwnFollower() != nil }), kindGauge,
		},
		{
			"pgquorum_follow_lag_bytes", nil, "WAL of the source that this node has not replayed; absent while it gets none.",
			ifFollowing(func(f *view.Follower) (float64, bool) {
				return float64(f.LagBytes), f.LagKnown && f.State == cluster.FollowStreaming
			}), kindGauge,
		},
		{
			"pgquorum_follow_lag_seconds", nil, "Likewise, as the age of its data.",
			ifFollowing(func(f *view.Follower) (float64, bool) {
				return float64(f.LagMS) / 1000, f.LagKnown && f.State == cluster.FollowStreaming
			}), kindGauge,
		},
		{
			"pgquorum_follow_retained_bytes", nil, "WAL that the nodes' replication slots hold on the source.",
			ifFollowing(func(f *view.Follower) (float64, bool) { return float64(f.Retained), f.LagKnown }), kindGauge,
		},
	}
}
