// SPDX-License-Identifier: Apache-2.0

package datamount

import (
	"cmp"
	"slices"
)

// Stamp tells the states of the user's mount apart. It is durable there before any clone hears of it, so a clone that knows a
// higher Count proves that the mount has gone back in time.
type Stamp struct {
	Count     uint64 `json:"count"`               // grows at each start and stop, and while the data changes
	Confirmed uint64 `json:"confirmed,omitempty"` // a Count that some clone had stored by then
	Created   string `json:"created,omitempty"`   // of the state directory, which no copy preserves; empty: unknown
	Project   string `json:"project,omitempty"`   // the name of the Compose project
}

// Mount is what the original node says about the user's mount.
type Mount struct {
	Boot    uint64 `json:"boot"`              // identifies this start of the node; never zero
	Cluster string `json:"cluster,omitempty"` // empty: the mount has no member of a cluster
	Single  bool   `json:"single,omitempty"`  // it has the data of a single server
	Stamp   Stamp  `json:"stamp"`
	Choice  Choice `json:"choice,omitempty"`
}

// Choice is the user's answer: which data is the database.
type Choice string

// The choices.
const (
	UseMount  Choice = "mount"
	UseClones Choice = "clones"
)

// Memory is what a clone has stored about the mount.
type Memory struct {
	Cluster string `json:"cluster,omitempty"` // in which it has seen the mount; empty: it never has
	Stamp   Stamp  `json:"stamp"`
}

// Opinion is what a clone says about the mount.
type Opinion struct {
	Memory Memory `json:"memory"`
	Member bool   `json:"member,omitempty"` // its volume belongs to a cluster
	// Settled means that the nodes have not all been down since the mount was found to fit, or the user chose the clones.
	Settled bool `json:"settled,omitempty"`

	About   uint64     `json:"about,omitempty"` // the Mount.Boot to which the next two fields refer
	Accepts bool       `json:"accepts,omitempty"`
	Differs Difference `json:"differs,omitempty"`
}

// Report is a node's part of a greeting. Exactly one field is set.
type Report struct {
	Mount   *Mount   `json:"mount,omitempty"`
	Opinion *Opinion `json:"opinion,omitempty"`
}

// Difference is how a mount differs from the one that the clones know.
type Difference string

// The differences.
const (
	None         Difference = ""
	Empty        Difference = "empty"
	Single       Difference = "single"  // the data of a single server, such as an archive from before the swap
	OtherCluster Difference = "cluster" // also an archive from before the last choice, which began a cluster
	Older        Difference = "older"
	Newer        Difference = "newer" // it has gone on with other clones, or these were put back
	Copied       Difference = "copied"
)

// compare judges a mount by the memories of one cluster, of which there is at least one. complete means that they are those
// of all clones.
func compare(m Mount, memories []Memory, complete bool) Difference {
	known := slices.MaxFunc(memories, func(a, b Memory) int { return cmp.Compare(a.Stamp.Count, b.Stamp.Count) })
	// Either change alone is harmless: the user has moved the data to another disk, or renamed the project.
	isOtherDirectory := known.Stamp.Created != "" && m.Stamp.Created != known.Stamp.Created
	isOtherProject := m.Stamp.Project != known.Stamp.Project
	switch {
	case m.Single:
		return Single
	case m.Cluster == "":
		return Empty
	case m.Cluster != known.Cluster:
		return OtherCluster
	case m.Stamp.Count < known.Stamp.Count:
		return Older
	case complete && m.Stamp.Confirmed > known.Stamp.Count:
		return Newer
	case isOtherDirectory && isOtherProject:
		return Copied
	}
	return None
}
