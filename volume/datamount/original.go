// SPDX-License-Identifier: Apache-2.0

package datamount

import (
	"maps"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// Original is the side of the node that has the user's mount. It judges nothing, and needs no restraint: without the clones it
// has no majority.
type Original struct {
	mount   Mount
	stamped bool // in this start
	clones  map[cluster.NodeName]Opinion
}

// NewOriginal returns an original node that has just started.
func NewOriginal(m Mount) *Original {
	return &Original{mount: m, clones: map[cluster.NodeName]Opinion{}}
}

// Hear takes a peer's report.
func (o *Original) Hear(from cluster.NodeName, r Report) {
	if r.Opinion != nil {
		o.clones[from] = *r.Opinion
	}
}

// Mount is what the node tells the clones. clusterID is empty while it is in no cluster.
func (o *Original) Mount(clusterID string) Mount {
	m := o.mount
	m.Cluster = clusterID
	return m
}

// Adopted records that the single server's data has become the cluster's.
func (o *Original) Adopted() { o.mount.Single = false }

// Choose passes the user's choice on to the clones. The empty one withdraws it.
func (o *Original) Choose(c Choice) { o.mount.Choice = c }

// Differs returns what a clone has found wrong with the mount.
func (o *Original) Differs() Difference {
	for _, name := range slices.Sorted(maps.Keys(o.clones)) {
		if c := o.clones[name]; c.About == o.mount.Boot && c.Differs != None {
			return c.Differs
		}
	}
	return None
}

// Lacking returns those of the named clones that have not been heard, or whose opinion is not as wanted.
func (o *Original) Lacking(names []cluster.NodeName, wanted func(Opinion) bool) []cluster.NodeName {
	return slices.DeleteFunc(slices.Clone(names), func(name cluster.NodeName) bool {
		opinion, heard := o.clones[name]
		return heard && wanted(opinion)
	})
}

// Unstored returns the stamp that the node has to store next, if any. changed means that the mount has other contents than at the
// last one. A mount that no clone has accepted gets none, or enough restarts would make an archive look current.
func (o *Original) Unstored(changed bool) (next Stamp, due bool) {
	next = o.mount.Stamp
	accepted := false
	for _, c := range o.clones {
		if c.About == o.mount.Boot && c.Accepts {
			accepted = true
			next.Confirmed = max(next.Confirmed, c.Memory.Stamp.Count)
		}
	}
	next.Count = max(next.Count, next.Confirmed) + 1 // a mount that was empty goes on from its predecessor's count
	return next, accepted && (changed || !o.stamped || next.Confirmed > o.mount.Stamp.Count)
}

// Stored records that a stamp is durable.
func (o *Original) Stored(s Stamp) { o.mount.Stamp, o.stamped = s, true }
