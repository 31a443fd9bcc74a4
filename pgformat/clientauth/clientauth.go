// SPDX-License-Identifier: Apache-2.0

package clientauth

import (
	"errors"
	"net/netip"
	"time"
)

// Behind a gateway, Postgres sees the gateway's address, so pg_hba.conf cannot judge the client's. These are the two
// questions with which a gateway has the server's node make up for that:
//
//   - A Request, before a login, asks whether the rule for the gateway's address demands at least what the client's own
//     would (PROTOCOL 16.23).
//   - A Screen, during a login that the gateway only relays, asks whether the client is logging in as the replication
//     role. That role is admitted from the members' addresses, one of which a gateway may share (12.1.d).

// Encryption is how a connection is encrypted, in the words of Postgres' errors.
type Encryption string

// The kinds of encryption.
const (
	Plain Encryption = "no"
	TLS   Encryption = "SSL"
	GSS   Encryption = "GSS"
)

// Request asks whether a client may try to log in through a gateway.
type Request struct {
	Client     netip.Addr `json:"client"`
	Gateway    netip.Addr `json:"-"` // as the node sees it
	Encryption Encryption `json:"encryption"`
	Login      *Login     `json:"login,omitempty"` // nil: the encryption hides it

	// Age is that of the gateway's connection to Postgres. A backend keeps the rules that were in force when it started.
	Age time.Duration `json:"age,omitempty"`
}

// Login is what pg_hba.conf matches of a StartupMessage. Names are bytes, because JSON would alter all but UTF-8.
type Login struct {
	User     []byte `json:"user"`
	Database []byte `json:"dbname"`
	Physical bool   `json:"physical,omitempty"` // replication, in no database
}

// Verdict answers a Request.
type Verdict string

// The verdicts.
const (
	Admitted        Verdict = "admitted"         // Postgres will demand at least what the client's own rule does
	TrustLost       Verdict = "trust lost"       // likewise, although that rule demands nothing; a link carries it as Admitted
	NeedsPassword   Verdict = "needs password"   // Postgres trusts the gateway, which has to check the client's password itself
	Rejected        Verdict = "rejected"         // by a rule for the client's address
	NoEntry         Verdict = "no entry"         // for the client's address
	GatewayRejected Verdict = "gateway rejected" // Postgres would admit the client, but not the gateway
	OtherMethod     Verdict = "other method"     // Postgres would not demand what the client's own rule does
	NeedsLogin      Verdict = "needs login"      // it depends on the hidden Login
)

// LetsIn reports whether the client may go on to the server without a further step.
func (v Verdict) LetsIn() bool { return v == Admitted || v == TrustLost }

// Stricter returns the verdict that demands more of a client, or else v.
func (v Verdict) Stricter(other Verdict) Verdict {
	if !other.LetsIn() && (v.LetsIn() || v == NeedsPassword) {
		return other
	}
	return v
}

// Backend is a server process, as pg_stat_activity shows it.
type Backend struct {
	PID  uint32         `json:"pid"`
	From netip.AddrPort `json:"from"`
}

// Screen asks whether what a server has sent so far on a relayed connection may reach the client (PROTOCOL 12.1.d).
type Screen struct {
	Port  uint16 `json:"port"`            // the gateway's end; a NAT may show Postgres another
	Since uint64 `json:"since,omitempty"` // from the connection's first Screening
}

// Screening answers a Screen.
type Screening struct {
	Verdict Verdict `json:"verdict"` // NeedsLogin: it may, but the server's next bytes need another Screen
	Since   uint64  `json:"since"`   // the connection's backend had started by then, on the node's clock
}

// ErrCodeAtLogin means that a trigger or a library runs at a login, so that one at a standby is not like one at the primary.
var ErrCodeAtLogin = errors.New("no login can be made ahead of time")
