// SPDX-License-Identifier: Apache-2.0

package view

import (
	"cmp"

	"github.com/pgquorum/pgquorum/cluster"
)

// A standby cluster is a copy at another site. It has no primary and runs no raft: each of its nodes, a follower,
// streams by itself from a server of the first site, the source. So its View has no State, and these methods stand in.

// Follower is a node of a standby cluster.
type Follower struct {
	Name cluster.NodeName
	cluster.FollowStatus
}

// OwnFollower returns this node, or nil unless it belongs to a standby cluster.
func (v *View) OwnFollower() *Follower {
	for i := range v.Followers {
		if v.Followers[i].Name == v.Name {
			return &v.Followers[i]
		}
	}
	return nil
}

// StandbyLeader is the first node that streams from the source or, if none does, the first that serves reads. It stands
// for the standby cluster at load balancers, and has no other duty.
func (v *View) StandbyLeader() (leader cluster.NodeName) {
	for _, f := range v.Followers {
		if f.State == cluster.FollowStreaming {
			return f.Name
		}
		if leader == "" && f.Reads() {
			leader = f.Name
		}
	}
	return leader
}

// ConfigState returns the state that has the versions of the configuration, or nil.
func (v *View) ConfigState() *cluster.State { return cmp.Or(v.State, v.FollowState) }
