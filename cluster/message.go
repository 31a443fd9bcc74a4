// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"encoding/json"
	"fmt"
)

// The messages that nodes send each other directly, as JSON, beside raft's own. The main exchanges are these:
//
//   - The lease, without which a primary may not serve: it sends Renew to the voters, and each answers Grant or Refuse.
//   - Elections. Each primary has a numbered term of office, an epoch. In an election, the nodes are fenced: they have
//     promised to acknowledge no more WAL of the old epoch. Each then sends the raft leader a Report of where its WAL
//     ends.
//   - Replication. Postgres would count the acknowledgements of a standby whose WAL has diverged. So a node sends
//     Attach to the node that it wants to stream from, its upstream, and connects only after AttachOK.
//
// An Incarnation identifies a node's volume, and a Boot one start of its PID 1.

// Envelope carries one message between nodes, outside of raft (PROTOCOL 2). Exactly one of the pointer fields is set. A
// message changes no replicated state.
type Envelope struct {
	ClusterID string      `json:"cluster"`
	Recovery  uint64      `json:"recovery,omitempty"`
	From      Incarnation `json:"from"`
	Boot      Boot        `json:"boot"`
	Applied   uint64      `json:"applied"`

	Renew    *Renew          `json:"renew,omitempty"`
	Grant    *Grant          `json:"grant,omitempty"`
	Refuse   *Refuse         `json:"refuse,omitempty"`
	Status   *Status         `json:"status,omitempty"`
	Evidence *Evidence       `json:"evidence,omitempty"`
	PgDown   *PgDown         `json:"pg_down,omitempty"`
	Report   *Report         `json:"report,omitempty"`
	CatchUp  *CatchUp        `json:"catch_up,omitempty"`
	Upgrade  *UpgradeRequest `json:"upgrade,omitempty"`
	Proposed *Proposed       `json:"proposed,omitempty"`
	Attach   *Attach         `json:"attach,omitempty"`
	AttachOK *AttachOK       `json:"attach_ok,omitempty"`
	Diverged *Diverged       `json:"diverged,omitempty"`
	Detach   *Detach         `json:"detach,omitempty"`
	Flushed  *Flushed        `json:"flushed,omitempty"`
	Leaving  *Leaving        `json:"leaving,omitempty"`
	Request  *Request        `json:"order,omitempty"`
	Response *Response       `json:"order_end,omitempty"`
	Join     *Join           `json:"join,omitempty"`
	Offer    *Offer          `json:"offer,omitempty"`
	Genesis  *GenesisCopy    `json:"genesis,omitempty"`

	Ping int64 `json:"ping,omitempty"` // when it was sent, in nanoseconds on the sender's clock
	Pong int64 `json:"pong,omitempty"` // echoes a Ping
}

// Renew asks a voter to extend the primary's lease.
type Renew struct {
	Epoch   Epoch  `json:"epoch"`
	T0      int64  `json:"t0"` // when it was sent, in nanoseconds on the sender's clock
	LeaseMS int64  `json:"lease_ms"`
	Config  uint64 `json:"config"` // VoterConfig.Index of the newest configuration
}

// Grant accepts a Renew, and echoes it.
type Grant Renew

// Refuse rejects a Renew.
type Refuse struct {
	Epoch   Epoch `json:"epoch"`
	Promise Epoch `json:"promise"` // the highest epoch that the voter has promised; it grants no lease for an older one
}

// PgDown announces that the primary resigns its epoch: its Postgres has exited, or an operator wants another primary.
type PgDown struct {
	Epoch  Epoch       `json:"epoch"`
	Killed bool        `json:"killed"` // its promise is durable and its Postgres has been killed
	Why    string      `json:"why"`
	Cause  Cause       `json:"cause"`
	Target Incarnation `json:"target,omitempty"` // who should be primary next; zero: anybody
	ForMS  int64       `json:"for_ms,omitempty"` // since it lost its lease, or began to hold clients or shut down: the election may come much later
}

// CatchUp asks a fenced node to stream from another fenced node, the Donor, up to End, before the election ends. A node
// that may be promoted can so get the WAL of one that may not.
type CatchUp struct {
	Election uint64      `json:"election"`
	Donor    Incarnation `json:"donor"`
	End      Position    `json:"end"`
}

// Proposed tells a node that the raft leader has proposed to elect it. It can then begin to close its gate, the
// pg_hba.conf that keeps clients out during a promotion, while raft commits the proposal.
type Proposed struct {
	Elect Elect `json:"elect"`
}

// Attach asks an upstream whether the sender may follow it.
type Attach struct {
	Epoch    Epoch    `json:"epoch"`
	Claim    Position `json:"claim"`              // the end of the sender's WAL
	Election uint64   `json:"election,omitempty"` // for a catch-up in this election
	Clone    bool     `json:"clone,omitempty"`    // for a clone; Claim is ignored
	Rewind   bool     `json:"rewind,omitempty"`   // to rewind to the upstream's history
}

// AttachOK accepts an Attach. The upstream's Postgres listens on the remote address of the link.
type AttachOK struct {
	Epoch    Epoch    `json:"epoch"`
	Timeline Timeline `json:"timeline"`
	Port     int      `json:"port"`
	App      string   `json:"app"` // the application_name to use
	Election uint64   `json:"election,omitempty"`
	Clone    bool     `json:"clone,omitempty"`
	Rewind   bool     `json:"rewind,omitempty"`

	Histories *HistoryFiles `json:"histories,omitempty"` // nil: the WAL receiver fetches them
}

// HistoryFiles are the contents of consecutive timeline history files (PROTOCOL 5.5.j).
type HistoryFiles struct {
	First Timeline `json:"first"`
	Files [][]byte `json:"files"`
}

// Diverged rejects an Attach.
type Diverged struct {
	Epoch Epoch  `json:"epoch"`
	Fork  LSN    `json:"fork"`            // the histories have diverged by this LSN
	Retry bool   `json:"retry,omitempty"` // it is only too early: ask again
	Gone  bool   `json:"gone,omitempty"`  // not diverged, but the upstream has already removed the WAL after the claim
	Why   string `json:"why"`
}

// Detach tells the nodes that follow the sender to stop streaming from it, and to park their upstream file: the libpq
// service file of their WAL receiver then names a socket that never answers.
type Detach struct {
	Epoch Epoch  `json:"epoch"`
	Why   string `json:"why"`
}

// Flushed reports how much WAL a synchronous standby has on disk. A new primary admits clients once enough of them have
// the WAL of its promotion. The standby's own PID 1 measures it, because an acknowledgement of Postgres names no
// timeline (PROTOCOL 5.7.c).
type Flushed struct {
	Epoch    Epoch    `json:"epoch"`
	Timeline Timeline `json:"timeline"`
	LSN      LSN      `json:"lsn"`
}

// Leaving announces that the sender is shutting down.
type Leaving struct {
	Primary bool `json:"primary"`
}

// Join asks the raft leader to make the sender a member (PROTOCOL 9.5).
type Join struct {
	Member Member `json:"member"`
}

// GenesisCopy answers an Offer, with which a node asks to take part in a bootstrap, when the cluster exists already.
// State is the genesis: the replicated state with which the cluster began. It is empty if the sender of the offer is
// not part of it: then that node must join instead (PROTOCOL 9.2).
type GenesisCopy struct {
	ClusterID string `json:"cluster_id"`
	State     []byte `json:"state,omitempty"`

	System SystemID `json:"system,omitempty"` // of the cluster's data now; zero: it has none yet
}

// For is the answer to the offer of one node.
func (g GenesisCopy) For(asker Incarnation) *GenesisCopy {
	if s, err := DecodeState(g.State); err != nil || s.Member(asker) == nil {
		g.State = nil
	}
	return &g
}

// Encode writes a message for the wire.
func (e Envelope) Encode() []byte {
	return mustJSON(struct {
		Envelope
		Status *wireStatus `json:"status,omitempty"`
	}{e, e.Status.toWire()})
}

// DecodeEnvelope reads a message from the wire.
func DecodeEnvelope(b []byte) (Envelope, error) {
	var e Envelope
	if err := json.Unmarshal(b, &e); err != nil {
		return Envelope{}, fmt.Errorf("decode message: %w", err)
	}
	e.Status.fromWire()
	return e, nil
}
