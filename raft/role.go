// SPDX-License-Identifier: Apache-2.0

package raft

import (
	"fmt"
	"slices"

	etcdraft "go.etcd.io/raft/v3"
)

// Role is a member's raft role.
type Role uint8

// The roles. A learner is a follower that does not vote.
const (
	Follower Role = iota
	Candidate
	PreCandidate
	Leader
	Learner
)

func (r Role) String() string {
	switch r {
	case Follower:
		return "follower"
	case Candidate:
		return "candidate"
	case PreCandidate:
		return "pre-candidate"
	case Leader:
		return "leader"
	case Learner:
		return "learner"
	}
	return fmt.Sprintf("role %d", uint8(r))
}

// RoleChanged reports a change of the term, the leader (0: none known) or this member's own role.
type RoleChanged struct {
	Term   uint64
	Leader uint64
	Self   Role
}

// Role returns the term, the leader as far as this member knows, and its own role.
func (c *Core) Role() RoleChanged {
	b := c.rn.BasicStatus()
	r := RoleChanged{Term: b.GetTerm(), Leader: b.Lead}
	switch b.RaftState {
	case etcdraft.StateLeader:
		r.Self = Leader
	case etcdraft.StateCandidate:
		r.Self = Candidate
	case etcdraft.StatePreCandidate:
		r.Self = PreCandidate
	default:
		r.Self = Follower
		if !slices.Contains(c.conf.GetVoters(), c.opts.ID) {
			r.Self = Learner
		}
	}
	return r
}
