// SPDX-License-Identifier: Apache-2.0

package datamount

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	// Patience is how long clones that have just started wait for a word from the original node. After that its disk may have
	// failed, which is what they are for.
	Patience = time.Minute
	// peerPatience is how much longer a clone waits for the other clones, which may remember a later stamp.
	peerPatience = 3 * time.Second
)

// Clone decides when a clone may take part in its cluster, and whether it links with the original node.
type Clone struct {
	others   int           // the number of other clones
	deadline time.Duration // of the present wait for a node
	begun    bool          // it may take part, for the rest of this start

	chosenIn   uint64 // the Mount.Boot in which the user has chosen the mount
	stepsAside bool   // this clone was in a cluster then

	opinion Opinion
	mount   Mount // as last heard; its Boot is zero before
	peers   map[cluster.NodeName]Opinion
}

// NewClone returns a clone that has just started. member means that its volume belongs to a cluster.
func NewClone(memory Memory, member bool, others int, now time.Duration) *Clone {
	return &Clone{
		others: others, deadline: now + Patience,
		opinion: Opinion{Memory: memory, Member: member}, peers: map[cluster.NodeName]Opinion{},
	}
}

// Hear takes a peer's report.
func (c *Clone) Hear(from cluster.NodeName, r Report, now time.Duration) {
	switch {
	case r.Opinion != nil:
		c.peers[from] = *r.Opinion
		c.opinion.Settled = c.opinion.Settled || r.Opinion.Settled
	case r.Mount != nil:
		if r.Mount.Boot != c.mount.Boot {
			c.deadline = now + peerPatience
			c.opinion.About, c.opinion.Accepts = r.Mount.Boot, false
		}
		// Only the first word of it counts: a clone that has made way may hear it again from within the next cluster.
		if r.Mount.Choice == UseMount && c.chosenIn != r.Mount.Boot {
			c.chosenIn, c.stepsAside = r.Mount.Boot, c.opinion.Member
		}
		c.mount = *r.Mount
		c.opinion.Settled = c.opinion.Settled || r.Mount.Choice == UseClones
	default: // a node of an older release, so this one was restarted for a rolling update
		c.opinion.Settled = true
	}
}

// Step judges what it has heard. clusterID is empty while the node is in no cluster.
func (c *Clone) Step(clusterID string, hasLeader bool, now time.Duration) {
	o := &c.opinion
	memories := c.memories(clusterID)
	o.Differs = c.difference(memories)
	o.Member = clusterID != ""
	c.begun = c.begun || o.Settled // the clones are the database then, whatever the original node comes back with
	if o.Differs != None {
		return
	}
	hasHeardMount := c.mount.Boot != 0
	hasHeardAll := hasHeardMount && len(c.peers) >= c.others
	remembers := clusterID != "" && o.Memory.Cluster == clusterID
	c.begun = c.begun || !remembers || hasHeardAll || now >= c.deadline
	// A clone that remembers nothing cannot speak for the mount until a majority runs with it.
	if c.begun && hasHeardMount && (remembers || hasLeader) {
		o.Accepts, o.Settled = true, true
	}
}

// memories returns what this clone and the others remember of a cluster.
func (c *Clone) memories(clusterID string) (all []Memory) {
	if clusterID == "" {
		return nil
	}
	if c.opinion.Memory.Cluster == clusterID {
		all = append(all, c.opinion.Memory)
	}
	for _, peer := range c.peers {
		if peer.Memory.Cluster == clusterID {
			all = append(all, peer.Memory)
		}
	}
	return all
}

func (c *Clone) difference(memories []Memory) Difference {
	// An accepted mount stays so for that start of its node: an empty one passes through other states while it joins.
	if c.mount.Boot == 0 || c.opinion.Accepts || len(memories) == 0 {
		return None
	}
	complete := !c.begun && len(memories) > c.others // later, what it has heard of a peer may be out of date
	d := compare(c.mount, memories, complete)
	if d == Empty && c.opinion.Settled { // that is how one node of a running cluster is rebuilt
		return None
	}
	return d
}

// Begun reports whether the clone may start raft. Once true, it stays so.
func (c *Clone) Begun() bool { return c.begun }

// Opinion is what the clone tells its peers. It refuses a link with the original node while Differs is set.
func (c *Clone) Opinion() Opinion { return c.opinion }

// MustStepAside reports whether the user has decided against this clone's data.
func (c *Clone) MustStepAside() bool { return c.stepsAside }

// Unstored returns what the clone has to store next, if anything.
func (c *Clone) Unstored(clusterID string) (m Memory, due bool) {
	known := c.opinion.Memory
	isNews := known.Cluster != clusterID || c.mount.Stamp.Count > known.Stamp.Count
	inOneCluster := clusterID != "" && c.mount.Cluster == clusterID
	return Memory{Cluster: clusterID, Stamp: c.mount.Stamp}, c.opinion.Accepts && inOneCluster && isNews
}

// Stored records that a memory is durable.
func (c *Clone) Stored(m Memory) { c.opinion.Memory = m }
