// SPDX-License-Identifier: Apache-2.0

package cluster

import "time"

// The raft leader chooses the next primary from the nodes' reports. A node reports only once it is fenced: it has
// promised, on its disk, to acknowledge no more WAL of the old primary's epoch (term of office), and to grant that
// primary no more lease. From the reports the leader learns who has the most WAL, and when the old primary must have
// stopped serving.
//
// An Incarnation identifies a node's volume, and a Boot one start of its PID 1.

// Report is what a fenced node sends to the raft leader for an election (PROTOCOL 5.2.c).
type Report struct {
	Inc       Incarnation `json:"inc"`
	Boot      Boot        `json:"boot"`
	Election  uint64      `json:"election"`         // the index of the raft entry that opened it
	Promise   Epoch       `json:"promise"`          // the node serves no older epoch again
	Known     bool        `json:"known"`            // the node knows its position
	Position  Position    `json:"position"`         // the end of the WAL on its disk
	HighestTL Timeline    `json:"highest_timeline"` // that it has seen; the next primary gets a higher one

	// PrimaryEnd is the furthest position that a primary has reported to this node. In async mode it bounds the
	// possible loss (3.5.b). Without an LSN it means that the node has heard none, but has been the primary itself
	// since it started.
	PrimaryEnd Position `json:"primary_end,omitzero"`

	GrantAgeMS   int64     `json:"grant_age_ms"`       // age of the grant that expires last, at the time of the report
	GrantLeaseMS int64     `json:"grant_lease_ms"`     // the length of that grant; zero: the node never granted
	Killed       bool      `json:"killed"`             // this is the old primary; its promise is durable and its Postgres has been killed
	Evidence     *Evidence `json:"evidence,omitempty"` // of the old primary's death; may spare the wait for its lease

	Eligible bool   `json:"eligible"` // it may be promoted; otherwise WhyNot has the reason
	WhyNot   string `json:"why_not,omitempty"`
	Priority int    `json:"priority"` // its PGQUORUM_PRIORITY
	Backlog  uint64 `json:"backlog"`  // bytes of WAL that are not replayed yet
	Running  bool   `json:"running"`  // its Postgres is up

	Upgraded    *Upgraded `json:"upgraded,omitempty"`     // the upgraded copy of the data that ends at Position (20.5)
	NotUpgraded string    `json:"not_upgraded,omitempty"` // why the upgrade failed
	Back        bool      `json:"back,omitempty"`         // it has all data from before the last upgrade
}

// Evidence is one node's proof that another node's PID 1 has died (PROTOCOL 6.2): the connection between them has
// ended, and a new one was refused.
type Evidence struct {
	Inc       Incarnation `json:"inc"`        // the node that died
	Boot      Boot        `json:"boot"`       // in this boot
	HeldTwice bool        `json:"held_twice"` // its watchdog process held the socket too, so all there are dead (6.2.b)
}

// About reports whether e proves that this boot of this node has ended.
func (e *Evidence) About(inc Incarnation, b Boot) bool {
	return e != nil && e.Inc == inc && e.Boot == b
}

// Lease is the length of the grant.
func (r Report) Lease() time.Duration { return time.Duration(r.GrantLeaseMS) * time.Millisecond }

// GrantAge is how old the grant was when the node reported.
func (r Report) GrantAge() time.Duration { return time.Duration(r.GrantAgeMS) * time.Millisecond }
