// SPDX-License-Identifier: Apache-2.0

package view

import "github.com/pgquorum/pgquorum/cluster"

// A gateway is a proxy that leads clients to the primary or a standby, and moves their sessions when that server
// changes. It keeps a connection, a link, to each node. This file has what they tell each other: a gateway sends
// Gateway, for the status and the metrics, and a node sends Service, by which the gateway routes.
//
// To learn the outcome of a commit whose server is lost, a gateway adds a statement of its own to the transaction, the
// probe. That may write a marker, a logical decoding message, into the WAL. An epoch is the term of office of one
// primary.

// Gateway is a gateway that is linked to this node, as it describes itself. A session is failover-safe if the gateway
// tracks its state, in order to restore that on another server.
type Gateway struct {
	Name    string        `json:"name"` // its container's hostname
	Address string        `json:"-"`    // from which it is linked, as the node sees it
	Ports   []GatewayPort `json:"ports"`
	Open    int           `json:"open,omitempty"` // failover-safe sessions that are in a transaction
	HBA     bool          `json:"hba,omitempty"`  // it applies pg_hba.conf to its clients' addresses
	Key     string        `json:"key,omitempty"`  // the fingerprint of its current key

	Version  string `json:"version,omitempty"`  // of its program; 0.4.0 sends none
	Postgres string `json:"postgres,omitempty"` // like View.Postgres, of its own image
	Machine  string `json:"machine,omitempty"`  // its PGQUORUM_MACHINE

	Pinned map[string]int `json:"pinned,omitempty"` // failover-safe sessions that a failover would end, by one of PinLabels

	NoSpares map[string]int `json:"no_spares,omitempty"` // sessions that lack standing spares, by one of the NoSpares constants

	Commits InterruptedCommits `json:"commits,omitzero"`
	Path    GatewayPath        `json:"path,omitzero"`

	Limits     []GatewayLimit `json:"limits,omitempty"`
	MoreLimits int            `json:"more_limits,omitempty"` // that did not fit into the report
}

// GatewayPath is what a gateway knows of the way of a new client to the primary.
type GatewayPath struct {
	Port      int    `json:"port,omitempty"`       // on which such clients arrive
	Logins    uint64 `json:"logins,omitempty"`     // to which the primary has responded, since the gateway started
	Failure   string `json:"failure,omitempty"`    // what a client would be told; empty: nothing is known to be wrong
	FailingMS int64  `json:"failing_ms,omitempty"` // for how long every check has failed
	// Unreachable is the primary, if the last check did not even get a TCP connection to it.
	Unreachable cluster.NodeName `json:"unreachable,omitempty"`
}

// GatewayLimit is something that a gateway could not do at a failover for sessions in one database.
type GatewayLimit struct {
	Database string     `json:"dbname"`
	Cause    LimitCause `json:"cause"`
	Object   string     `json:"object,omitempty"` // the routine, foreign-data wrapper or role
}

// LimitCause is the reason for a GatewayLimit.
type LimitCause string

// The causes.
const (
	LimitCatalogHidden LimitCause = "catalog_hidden"  // a role may not read the system catalogs
	LimitLoginRefused  LimitCause = "login_refused"   // the gateway cannot log in as a role to read them
	LimitHiddenState   LimitCause = "hidden_state"    // a routine leaves state that cannot be asked for
	LimitUnknownCode   LimitCause = "unknown_code"    // a routine is not known to be transactional
	LimitNoProbe       LimitCause = "no_probe"        // the functions of the probe are revoked
	LimitNoMarkers     LimitCause = "no_markers"      // logical decoding could show them, or their functions are revoked
	LimitReadsQuery    LimitCause = "reads_query"     // a routine would see the probe in a simple query
	LimitUnlogged      LimitCause = "unlogged_tables" // a change of primary ends the sessions, and there are no markers
)

// InterruptedCommits counts the commits that have lost their server since a gateway started, by what their clients were told.
type InterruptedCommits struct {
	Committed    int `json:"committed"`
	NotCommitted int `json:"not_committed"`
	Unknown      int `json:"unknown"`
}

// PinLabels are the reasons why a failover would end a session.
var PinLabels = []string{"listen", "cursor", "advisory lock", "temporary table", "prepared statement", "setting", "login method", "function", "other"}

// Why a session lacks a standing spare: an idle second login at a standby, which shortens its wait at a failover.
const (
	NoSparesStandby     = "no standby"
	NoSparesFull        = "standby short of connections or memory"
	NoSparesOpenFiles   = "gateway short of open files"
	NoSparesLimit       = "connection limit"
	NoSparesCodeAtLogin = "login trigger or library"
	NoSparesLogin       = "failed login"
	NoSparesCheck       = "failed check"
)

// GatewayPort is one port of a gateway. The fields after Waiting are counters since the gateway started.
type GatewayPort struct {
	Leads    string            `json:"leads"` // its target: primary or standby
	Clients  int               `json:"clients"`
	Waiting  int               `json:"waiting"`
	Waited   uint64            `json:"waited"`            // clients that had to wait for a server, and got one
	WaitedMS uint64            `json:"waited_ms"`         // all of them together
	Refused  map[string]uint64 `json:"refused,omitempty"` // by reason: a short word
}

// Service is what a node offers to clients. It is sent to the gateways.
type Service struct {
	Cluster  string        `json:"cluster"`             // to which this node belongs
	Former   string        `json:"former,omitempty"`    // the clusters from which that one was recovered
	Epoch    cluster.Epoch `json:"epoch"`               // the newest that this node knows; an open election has begun one
	Writes   bool          `json:"writes,omitempty"`    // it is the primary and accepts clients, under a valid lease
	Reads    bool          `json:"reads,omitempty"`     // it is a streaming standby whose indexes are in order
	Holds    bool          `json:"holds,omitempty"`     // a switchover is imminent: open transactions continue, new ones wait
	KeptFrom cluster.Epoch `json:"kept_from,omitempty"` // no acknowledged commit was lost since this epoch, so its sessions may resume here
	Port     int           `json:"port,omitempty"`      // of its Postgres
	Keys     uint64        `json:"keys,omitempty"`      // the step of key rotation that its Postgres has reached

	// DegradeMS is how long a pair may be without a primary, or hold commits, before one node goes on alone. Zero: none would.
	DegradeMS int64 `json:"degrade_ms,omitempty"`

	// UnloggedID stays the same for as long as the node's unlogged relations keep their contents. Zero: it is not known.
	UnloggedID uint64 `json:"unlogged_id,omitempty"`

	GatewayKeys string `json:"gateway_keys,omitempty"` // the fingerprints of those that it accepts

	Next    cluster.NodeName `json:"next,omitempty"`     // the target of its switchover
	DrainMS int64            `json:"drain_ms,omitempty"` // how long that switchover Holds at most; zero at other times
	Standby Standby          `json:"standby,omitzero"`

	Run     int64            `json:"run,omitempty"`    // tells the runs of a primary's Postgres apart; zero: it is not known
	Elected cluster.Position `json:"elected,omitzero"` // with Run: how much WAL its epoch has taken over
	Stopped PlannedStop      `json:"stopped,omitzero"` // the last one of this node
}

// PlannedStop is the end of a primary's run by a handover, with all WAL that it ever inserted on disk (PROTOCOL 16.13.b).
type PlannedStop struct {
	Epoch cluster.Epoch    `json:"epoch"`
	Run   int64            `json:"run"` // as in Service
	End   cluster.Position `json:"end"`
}

// Standby is what readers can expect of a Postgres that has followed a primary since its start (PROTOCOL 16.29).
type Standby struct {
	State    StandbyState  `json:"state"`
	Run      int64         `json:"run"`      // tells the starts of Postgres under one PID 1 apart
	Followed cluster.Epoch `json:"followed"` // the last epoch that it has followed
	LagS     int64         `json:"lag_s"`    // the age of its data; negative: unknown

	Rank int `json:"rank,omitempty"` // of standbys with equal WAL, the lowest wins an election; zero: it may not win
}

// StandbyState is whether a standby takes readers.
type StandbyState string

// The states of a standby.
const (
	StandbyOpen    StandbyState = "open"
	StandbyLeaving StandbyState = "leaving" // its readers are to move, because it is slow or about to stop
	StandbyClosed  StandbyState = "closed"  // it is elected, rejects clients, or would give wrong answers
)
