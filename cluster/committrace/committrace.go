// SPDX-License-Identifier: Apache-2.0

package committrace

import "github.com/pgquorum/pgquorum/cluster"

// When a primary dies during a COMMIT, the gateway that relays the session does not know what to tell the client. It
// sends a Trace of the transaction to the next primary's node, which searches its WAL and answers with a Finding.
//
// The gateway may never have learned the XID. So just before the commit it has the transaction write a marker: a
// logical WAL message with a random token of the gateway's, and the XID. The XIDs of lost transactions are used again,
// so an XID counts only within one run of a server, which ends with a shutdown, a crash or the fork of its timeline.

// TokenBytes is the length of a token. In a marker, the eight bytes of the XID follow it.
const TokenBytes = 16

// Trace identifies a transaction in the WAL of one run of a primary, by Token or by XID.
type Trace struct {
	Timeline cluster.Timeline `json:"timeline"`
	From     cluster.LSN      `json:"from"` // flushed in that run, before the marker and the commit record
	Token    []byte           `json:"token,omitempty"`
	XID      uint32           `json:"xid,omitempty"`
}

// Finding is what a primary's WAL has of a transaction. The zero value proves nothing.
type Finding struct {
	Run       Run  `json:"run,omitempty"`
	Marked    bool `json:"marked,omitempty"`    // its marker is there
	Committed bool `json:"committed,omitempty"` // its commit record is there
}

// Run is what has become of the server that ran a transaction.
type Run string

// The states of a run.
const (
	Unreadable Run = ""        // its WAL is gone, or not in this history
	Running    Run = "running" // the transaction may yet commit, or be lost
	Ended      Run = "ended"   // the finding is final
)
