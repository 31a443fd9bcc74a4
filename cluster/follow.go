// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"errors"
	"fmt"
)

// A standby cluster follows a server elsewhere, its source, and has neither a primary nor raft. Its nodes stay before
// the bootstrap, and exchange their status in their offers. At a promotion they form a cluster from those offers.
//
// An offer is what a node sends its peers about itself and its data in order to form a cluster. The founder is the node
// with whose data that cluster begins.

// FollowSlotPrefix begins the names of a standby cluster's replication slots on its source.
const FollowSlotPrefix = "pgquorum_follow_"

// FollowState is what a node of a standby cluster is doing.
type FollowState string

// The states of a node of a standby cluster.
const (
	FollowUnreachable FollowState = "unreachable"
	FollowWaiting     FollowState = "waiting" // it has no data yet
	FollowCloning     FollowState = "cloning"
	FollowRewinding   FollowState = "rewinding"
	FollowStarting    FollowState = "starting"
	FollowStreaming   FollowState = "streaming"
	FollowDetached    FollowState = "detached" // it serves reads, and gets no WAL
	FollowPromoting   FollowState = "promoting"
)

// FollowStatus is the part of an Offer that a node of a standby cluster makes (PROTOCOL 23).
type FollowStatus struct {
	Promoted bool     `json:"promoted,omitempty"`
	End      Position `json:"end,omitzero"` // of its WAL, once it is promoted; zero: it has no usable data

	// The rest is for operators, and is empty in a final offer.
	State    FollowState `json:"state,omitempty"`
	Source   string      `json:"source,omitempty"`  // without secrets
	Note     string      `json:"note,omitempty"`    // progress
	Failure  string      `json:"trouble,omitempty"` // the error of its last step
	Received LSN         `json:"received,omitempty"`
	Replayed LSN         `json:"replayed,omitempty"`
	LagKnown bool        `json:"lag_known,omitempty"` // the source answers
	LagBytes uint64      `json:"lag_bytes,omitempty"`
	LagMS    int64       `json:"lag_ms,omitempty"`
	Retained uint64      `json:"retained,omitempty"`  // bytes of WAL that slots hold on the source
	DataCopy int         `json:"data_copy,omitempty"` // as in Status, but only requested clones count

	Config     *ConfigStatus `json:"config,omitempty"`
	Amendments string        `json:"amendments,omitempty"` // encoded, and secret (PROTOCOL 23.10)
	Former     string        `json:"former,omitempty"`     // the cluster that was demoted
}

// Reads reports whether the node's Postgres accepts connections.
func (f *FollowStatus) Reads() bool { return f.State == FollowStreaming || f.State == FollowDetached }

// promotedFounder returns the data node with the most WAL if the offers are those of a standby cluster, and else nil
// (PROTOCOL 23.5). copies counts the data nodes that have a copy of the source.
func promotedFounder(offers []Offer) (founder *Offer, copies int, err error) {
	promoted := false
	for i := range offers {
		o := &offers[i]
		promoted = promoted || o.Follow != nil
		if o.Follow == nil || o.Learner || o.Follow.End == (Position{}) {
			continue
		}
		if founder != nil && founder.System != o.System {
			return nil, 0, fmt.Errorf("form a cluster: %s and %s have followed different servers: move the volume of one aside", founder.Name, o.Name)
		}
		copies++
		if founder == nil || o.Follow.End.Compare(founder.Follow.End) > 0 {
			founder = o
		}
	}
	if promoted && founder == nil { // an empty database must not take the source's place
		return nil, 0, errors.New("form a cluster: no node has a complete copy of the server in PGQUORUM_FOLLOW")
	}
	return founder, copies, nil
}
