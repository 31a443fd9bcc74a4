// SPDX-License-Identifier: Apache-2.0

package view

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Health checks, metrics and the status are all computed from a View, without a query or a message. It has two kinds of
// knowledge: the State that raft replicates, and the Status that each node sends to the others, which may be old or
// missing.
//
// A node is identified by its incarnation, the random identity of its volume: with an empty volume it keeps its name,
// but is another member. A link is the connection between two nodes. An epoch is the term of office of one primary,
// which may serve only while it has a lease from a majority. A witness votes without data, and a learner has data but
// no vote.

// View is a snapshot of one node and of what it knows of the others. It is immutable, including what it points to.
type View struct {
	Name    cluster.NodeName
	Self    cluster.Incarnation
	Version string
	Kernel  string // the boot ID of its kernel, which the containers of a machine share; empty: unknown

	Postgres string // the exact version that its image declares; empty: none

	ClusterName string // PGQUORUM_CLUSTER, unless it is the default
	Project     string // of Compose; empty: unknown

	Machines     map[cluster.Incarnation]string // the PGQUORUM_MACHINE of the nodes that have one, also of absent and former ones
	DeployScript string                         // its path in a spread project; empty in any other
	Pasted       bool                           // its compose file is from init --print, so its user has no directory

	Forming string // what the node waits for before it is part of a cluster
	Plain   bool   // Postgres runs as it would without pgquorum, and Forming says why (PROTOCOL 27.6)
	Aside   bool   // it takes no part in a bootstrap until an operator decides about its volume

	Followers       []Follower         // the nodes of a standby cluster, which follows another site; sorted by name
	FollowWitnesses []cluster.NodeName // its reachable witnesses, which are not among them
	FollowState     *cluster.State     // what stands for its state: only the reachable members and the configuration

	Removed string // why it was removed from the cluster

	Apart map[cluster.NodeName]cluster.Mismatch // reachable nodes that do not belong to this node's cluster

	State      *cluster.State      // nil: it is not part of a cluster yet
	Applied    uint64              // the last entry of the log that this node has applied
	Term       uint64              // of raft
	Leader     cluster.Incarnation // of raft; zero: none known
	Registered bool                // the raft log has this start of the node's PID 1; until then it takes no part
	HasData    bool                // the node's data directory is complete
	Shut       bool                // this standby rejects connections: its lock table was full (PROTOCOL 12.12)
	AllDamaged bool                // this standby is damaged, and so is every node that could take its readers (24.4)

	Local     cluster.Status              // the node's own status
	Peers     []Peer                      // the other nodes, members or not
	Unreached map[cluster.NodeName]string // why there is no link to a node
	Refusals  []cluster.NodeName          // those of Unreached that run: one side refuses the link
	Gateways  []Gateway                   // those that are linked to this node
	Decision  string                      // the last decision, human-readable
	Rule      cluster.RuleID              // that made it
	Now       time.Duration               // the node's clock at the last step of its loop; zero: the loop did not answer
	Time      time.Time                   // by the wall clock; zero: unknown

	MissedRules []string // of pg_hba.conf, which some of Gateways do not apply to their clients

	DroppedLogLines uint64  // since PID 1 started
	IDAges          *IDAges // as this node last measured them as the primary; nil: it has not
}

// IDAges are the ages of the oldest IDs that VACUUM has yet to freeze, in any database.
type IDAges struct{ Transaction, Multixact uint64 }

// Peer is what a node knows of another one.
type Peer struct {
	Name      cluster.NodeName
	Inc       cluster.Incarnation // zero: it was never heard
	Linked    bool
	LinkAge   time.Duration   // since the link came up or went down
	Status    *cluster.Status // the last one heard; nil: none
	StatusAge time.Duration
	Version   string // of the program at the other end of the link
	Host      string // at which this node reaches it; empty: unknown
	Kernel    string // as in View; empty without a link
	Leaving   bool   // the last that was heard of it is that it stops
}

// Peer is what is known of another node; nil: nothing.
func (v *View) Peer(inc cluster.Incarnation) *Peer {
	if i := slices.IndexFunc(v.Peers, func(p Peer) bool { return p.Inc == inc }); i >= 0 {
		return &v.Peers[i]
	}
	return nil
}

// Linked reports whether a node is this one or has a link to it.
func (v *View) Linked(inc cluster.Incarnation) bool {
	p := v.Peer(inc)
	return inc == v.Self || (p != nil && p.Linked)
}

// VersionOf is the version that a node runs, or ran when it was last there.
func (v *View) VersionOf(inc cluster.Incarnation) string {
	if inc == v.Self {
		return v.Version
	}
	if p := v.Peer(inc); p != nil && p.Linked && p.Version != "" {
		return p.Version
	}
	if v.State != nil && v.State.Member(inc) != nil {
		return v.State.Member(inc).Version
	}
	return ""
}

// Replaced reports whether another volume runs under a member's name and has not replaced it in the cluster yet.
func (v *View) Replaced(m *cluster.Member) bool {
	return !v.Linked(m.Inc) && (m.Name == v.Name || slices.ContainsFunc(v.Peers, func(p Peer) bool {
		return p.Linked && p.Name == m.Name && v.State.Member(p.Inc) == nil
	}))
}

// Reachable lists this node and those to which it has a link.
func (v *View) Reachable() []cluster.Incarnation {
	all := []cluster.Incarnation{v.Self}
	for _, p := range v.Peers {
		if p.Linked {
			all = append(all, p.Inc)
		}
	}
	return all
}

// Initializing reports whether the cluster is still being initialised or first cloned, and has never accepted clients.
func (v *View) Initializing() bool {
	s := v.State
	// The founder creates the first data. NeedsCopy holds clients back until there is a synchronous standby.
	return s != nil && v.Linked(s.Founder) && v.ServingPrimary() == 0 && (s.Phase == cluster.PhaseBlank || (s.Phase == cluster.PhasePromoted && s.NeedsCopy))
}

// OneCopy reports whether an acknowledged commit may be on a single node although more nodes have data (PROTOCOL 3.4).
// That is so while commits wait for no standby (K is 0), unless the user has chosen async mode. After `pgquorum
// recover` (9.10), which leaves the old cluster's id in Former, it holds until a second node has data.
func (v *View) OneCopy() bool {
	s := v.State
	if s == nil || s.Phase == cluster.PhaseBlank || s.NeedsCopy {
		return false
	}
	data := 0
	for _, m := range s.Members {
		if !m.Witness && !m.Learner {
			data++
		}
	}
	if data == 1 {
		return len(s.Former) > 0
	}
	return data > 1 && !s.Async() && (s.D.K == 0 || (s.Pending != nil && s.Pending.K == 0))
}

// StatusOf returns a node's status and its age, or nil if there is no fresh one.
func (v *View) StatusOf(inc cluster.Incarnation) (*cluster.Status, time.Duration) {
	if inc == v.Self {
		return &v.Local, 0
	}
	if p := v.Peer(inc); p != nil && p.Status != nil && p.StatusAge <= cluster.StatusFresh {
		return p.Status, p.StatusAge
	}
	return nil, 0
}

// Epoch is the current epoch; before the first one it is empty.
func (v *View) Epoch() cluster.EpochRecord {
	if v.State == nil {
		return cluster.EpochRecord{}
	}
	return v.State.Epoch()
}

// Primary is the node that the cluster names as its primary; zero: an election is open, or there has been none.
func (v *View) Primary() cluster.Incarnation {
	if v.State == nil || v.State.Phase == cluster.PhaseElecting {
		return 0
	}
	return v.State.Primary()
}

// PrimaryStatus is StatusOf the primary.
func (v *View) PrimaryStatus() (*cluster.Status, time.Duration) {
	p := v.Primary()
	if p == 0 {
		return nil, 0
	}
	return v.StatusOf(p)
}

// LeaseLeft is what remains of the primary's lease; zero: nothing, as far as this node knows.
func (v *View) LeaseLeft() time.Duration {
	s, age := v.PrimaryStatus()
	if s == nil {
		return 0
	}
	return max(0, time.Duration(s.LeaseLeftMS)*time.Millisecond-age)
}

// ServingPrimary returns the node that accepts writes now under a valid lease, or zero if this node knows of none.
func (v *View) ServingPrimary() cluster.Incarnation {
	if s, _ := v.PrimaryStatus(); s == nil || !s.Serving || v.LeaseLeft() == 0 {
		return 0
	}
	return v.Primary()
}

// Serving reports whether this node is the ServingPrimary.
func (v *View) Serving() bool { return v.Self != 0 && v.ServingPrimary() == v.Self }

// PostgresUp reports whether the Postgres of this node answers.
func (v *View) PostgresUp() bool {
	switch v.Local.Role {
	case cluster.RoleServing, cluster.RoleFollowing, cluster.RoleFenced: // fenced: it streams from no primary
		return true
	case cluster.RoleDown, cluster.RolePromoting:
	}
	return false
}
