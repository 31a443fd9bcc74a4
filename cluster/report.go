// SPDX-License-Identifier: Apache-2.0

package cluster

import "time"

// Report is what a fenced node sends to the raft leader for an election (PROTOCOL 5.2.c).
type Report struct {
	Inc       Incarnation `json:"inc"`
	Boot      Boot        `json:"boot"`
	Election  uint64      `json:"election"`
	Promise   Epoch       `json:"promise"`
	Known     bool        `json:"known"` // the node knows its position
	Position  Position    `json:"position"`
	HighestTL Timeline    `json:"highest_timeline"`

	// PrimaryEnd is the furthest position that a primary has reported to this node. In async mode it bounds the
	// possible loss (3.5.b). Without an LSN it means that the node has heard none, but has been the primary itself
	// since it started.
	PrimaryEnd Position `json:"primary_end,omitzero"`

	GrantAgeMS   int64     `json:"grant_age_ms"`   // age of the grant that expires last, at the time of the report
	GrantLeaseMS int64     `json:"grant_lease_ms"` // the length of that grant; zero: the node never granted
	Killed       bool      `json:"killed"`         // this is the old primary; its promise is durable and its Postgres has been killed
	Evidence     *Evidence `json:"evidence,omitempty"`

	Eligible bool   `json:"eligible"`
	WhyNot   string `json:"why_not,omitempty"`
	Priority int    `json:"priority"`
	Backlog  uint64 `json:"backlog"` // bytes of WAL that are not replayed yet
	Running  bool   `json:"running"` // its Postgres is up

	Upgraded    *Upgraded `json:"upgraded,omitempty"`     // the upgraded copy of the data that ends at Position (20.5)
	NotUpgraded string    `json:"not_upgraded,omitempty"` // why the upgrade failed
	Back        bool      `json:"back,omitempty"`         // it has all data from before the last upgrade
}

// Evidence is one node's proof that another node's PID 1 has died (PROTOCOL 6.2).
type Evidence struct {
	Inc       Incarnation `json:"inc"`        // the node that died
	Boot      Boot        `json:"boot"`       // in this boot
	HeldTwice bool        `json:"held_twice"` // its watchdog held the link too, so all its processes are dead (6.2.b)
}

// About reports whether e proves that this boot of this node has ended.
func (e *Evidence) About(inc Incarnation, b Boot) bool {
	return e != nil && e.Inc == inc && e.Boot == b
}

// Lease is the length of the grant.
func (r Report) Lease() time.Duration { return time.Duration(r.GrantLeaseMS) * time.Millisecond }

// GrantAge is how old the grant was when the node reported.
func (r Report) GrantAge() time.Duration { return time.Duration(r.GrantAgeMS) * time.Millisecond }
