// SPDX-License-Identifier: Apache-2.0

package view

import "github.com/pgquorum/pgquorum/cluster"

// Gateway is a gateway that is linked to this node, as it describes itself.
type Gateway struct {
	Name    string        `json:"name"` // its container's hostname
	Address string        `json:"-"`    // from which it is linked, as the node sees it
	Ports   []GatewayPort `json:"ports"`
	Open    int           `json:"open,omitempty"` // kept sessions in a transaction
}

// GatewayPort is one port of a gateway. The numbers after Waiting count since the gateway began.
type GatewayPort struct {
	Leads    string            `json:"leads"` // to: primary or standby
	Clients  int               `json:"clients"`
	Waiting  int               `json:"waiting"`
	Waited   uint64            `json:"waited"`            // clients that had to wait for a server, and got one
	WaitedMS uint64            `json:"waited_ms"`         // all of them together
	Refused  map[string]uint64 `json:"refused,omitempty"` // by reason: a short word
}

// Service is what a node does for clients. Gateways are told.
type Service struct {
	Cluster  string        `json:"cluster"`             // to which this node belongs
	Former   string        `json:"former,omitempty"`    // the clusters from which that one was recovered
	Epoch    cluster.Epoch `json:"epoch"`               // the newest that this node knows; an open election has begun one
	Writes   bool          `json:"writes,omitempty"`    // it is the primary and lets clients in, under a lease that still runs
	Reads    bool          `json:"reads,omitempty"`     // it is a standby that streams, and readers find all rows
	Holds    bool          `json:"holds,omitempty"`     // it is the primary and about to hand over: open transactions go on, and nothing new begins
	KeptFrom cluster.Epoch `json:"kept_from,omitempty"` // no acknowledged commit was lost since that epoch, so sessions that began in it, or later, may go on here
	Port     int           `json:"port,omitempty"`      // of its Postgres
}
