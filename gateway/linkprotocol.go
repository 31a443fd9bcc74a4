// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/gateway/lease"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// The messages on a "link", the connection between a gateway and the PID 1 of a node. There are two exchanges:
//
//   - The node sends its state as updates. A "probe" is a sequence number of the gateway's, which the next update
//     repeats to prove that it is newer. A gateway forwards no client before such a fresh answer.
//   - The gateway sends "lookups", and the node answers each under its ticket. Despite their name, LoginLookup and
//     LoginInfo carry every such question. A "stamp" is a value that changes whenever what it stands for may have.
//
// Gateways and nodes may differ in their versions, so each side announces what it supports. Neither serves clients with
// a release before cluster.OldestPeer (PROTOCOL 2.5.g).

// Protocol is the ALPN name of the links between gateways and nodes. Each message is one line of JSON. Unknown fields
// are ignored.
const Protocol = "pgquorum-gateway"

// NodeUpdate is a node's message to a gateway. It is sent on every change, probe and heartbeat.
type NodeUpdate struct {
	view.Service
	Answer uint64 `json:"answer"`          // the last probe received before Service was sampled
	Shut   string `json:"shut,omitempty"`  // why this gateway must not route new clients here
	Logins bool   `json:"logins"`          // login lookups are served, so sessions can be kept
	Nodes  []Node `json:"nodes,omitempty"` // all known nodes, once for each address; absent: unchanged

	Volumes volumes `json:"volumes,omitzero"` // comes with Nodes

	// Direct is the node's own address on this link, with the real port of Postgres. It is set if Service has a published
	// port, which exists only on the address of the node's machine.
	Direct netip.AddrPort `json:"direct,omitzero"`

	// Tunnel tells the gateway to reach Postgres through tunnels to the address of this link. runLink sets tunnels then.
	Tunnel  bool `json:"tunnel,omitempty"`
	tunnels *tunnelRoute

	Lease lease.Grant `json:"lease,omitzero"` // answers the last LinkRequest.Lease; zero: this node ends no backends

	RequiresHBA bool `json:"requires_hba,omitempty"` // LoginLookup.Check has to precede every login here

	nodeBaseline

	Moves        bool `json:"moves,omitempty"`         // LinkRequest.Vouch, LoginLookup.Stamp and LoginLookup.Position are served
	KeepsReaders bool `json:"keeps_readers,omitempty"` // no client of the read port needs passthrough here
	ReaderLogins bool `json:"reader_logins,omitempty"` // or only to see the user's certificate
	FindsCommits bool `json:"finds_commits,omitempty"` // LoginLookup.Commits is served
	Exposed      bool `json:"exposed,omitempty"`       // its sessions may see a commit that is not replicated

	Gateways handoverProgress `json:"gateways,omitzero"` // see NodeServer.progressFor; it is told if Service has a Run

	ClientTCP *clientauth.TCPSettings `json:"client_tcp,omitempty"` // of its Postgres; nil: it has none
	Listening clientauth.Listening    `json:"listening,omitzero"`   // where its Postgres listens, if that serves

	Cancels []RelayedCancel `json:"cancels,omitempty"` // from other gateways

	Login *LoginInfo    `json:"login,omitempty"` // response to a login lookup; the other fields are unset
	Find  *clientLookup `json:"find,omitempty"`  // if set, the other fields are unset
}

// LoginLookup asks a node for a role's credentials. A gateway that keeps sessions authenticates clients itself.
type LoginLookup struct {
	Ticket uint64 `json:"ticket"`
	User   string `json:"user"` // empty: only the certificate is wanted

	Check *clientauth.Request `json:"check,omitempty"` // if set, only the Verdict is wanted
	// Screen asks whether what a server has sent so far on a relayed connection may reach the client.
	Screen *clientauth.Screen `json:"screen,omitempty"` // if set, only the Screening is wanted

	WAL      bool `json:"wal,omitempty"`      // only LoginInfo.WAL is wanted
	Stamp    bool `json:"stamp,omitempty"`    // only LoginInfo.Stamp is wanted
	Room     bool `json:"room,omitempty"`     // with Stamp: and LoginInfo.Room
	Position bool `json:"position,omitempty"` // only LoginInfo.Position is wanted

	Guard   *guardRequest    `json:"guard,omitempty"`   // with WAL: what the node does first; 0.4.0 ignores it
	Commits *commitQuestion  `json:"commits,omitempty"` // if set, only LoginInfo.Commits is wanted
	Catalog *catalogQuestion `json:"catalog,omitempty"` // if set, only LoginInfo.Stamp is wanted, of that catalog
	XIDs    []uint64         `json:"xids,omitempty"`    // if set, only LoginInfo.OwnsXIDs is wanted
}

// LoginInfo is a node's response to a login lookup.
type LoginInfo struct {
	Ticket   uint64 `json:"ticket"`
	Verifier string `json:"verifier,omitempty"` // the role's SCRAM verifier; empty: it has none
	Salt     string `json:"salt,omitempty"`     // "iterations:salt", as Postgres shows them even then
	Cert     string `json:"cert,omitempty"`     // the certificate presented to clients
	Key      string `json:"key,omitempty"`
	CA       string `json:"ca,omitempty"` // signs Cert and the certificates of the nodes' Postgres
	Error    string `json:"error,omitempty"`

	AuthDelay clientauth.AuthDelay `json:"auth_delay,omitzero"` // comes with Verifier and Salt

	OwnCerts string `json:"own_certs,omitempty"` // SHA-256, in hex, of each certificate of the user's that this node's Postgres may present

	Verdict   clientauth.Verdict   `json:"verdict,omitempty"`
	TrustLost bool                 `json:"trust_lost,omitempty"` // with Admitted, in place of a verdict that 0.4.0 does not expect
	Screening clientauth.Screening `json:"screening,omitzero"`

	WAL      *WALProgress    `json:"wal,omitempty"`
	Stamp    string          `json:"stamp,omitempty"`
	Room     int             `json:"room,omitempty"` // connections for spares; see NodeServer.SpareRoom
	Position *serverPosition `json:"position,omitempty"`

	CodeAtLogin bool `json:"code_at_login,omitempty"` // with Error: that is why there is no Stamp

	Commits  *commitAnswer `json:"commits,omitempty"`
	OwnsXIDs bool          `json:"owns_xids,omitempty"` // see NodeServer.OwnsXIDs
}

// LinkRequest is a gateway's message to a node.
type LinkRequest struct {
	Ask  uint64        `json:"ask"`            // sequence number of the latest probe
	Self *view.Gateway `json:"self,omitempty"` // the gateway's statistics
	// Unprepared comes with Self: the gateway has sessions that it has not prepared for a switchover. It says so before any
	// is announced, because on a busy machine an answer to the announcement may come too late.
	Unprepared bool `json:"unprepared,omitempty"`
	// Pending comes with Self: the sessions that have yet to log in at the next primary, or to leave this standby.
	Pending         pendingMoves     `json:"pending,omitzero"`
	Progress        handoverProgress `json:"progress,omitzero"` // comes with Self
	gatewayBaseline                  // likewise
	// KnowsTunnels comes with Self: the gateway obeys NodeUpdate.Tunnel.
	KnowsTunnels bool `json:"knows_tunnels,omitempty"`

	Cancel *RelayedCancel `json:"cancel,omitempty"` // for other gateways

	Lease lease.Request `json:"lease,omitzero"` // comes with Ask; zero: the gateway holds no leases, and is left alone

	Claims *claimReport `json:"claims,omitempty"` // if set, the other fields are unset; only for a node that has granted a lease

	Login *LoginLookup  `json:"login,omitempty"` // if set, the other fields are unset
	Found *clientLookup `json:"found,omitempty"` // likewise
	Vouch *vouch        `json:"vouch,omitempty"` // likewise; promises to keep a spare silent until this node serves
}

// nodeBaseline and gatewayBaseline are what every release announces from cluster.OldestPeer on. The link has no version, so
// an older one is known by lacking a part of them. 0.4.0 still reads each field.
type (
	nodeBaseline struct {
		ChecksHBA   bool `json:"checks_hba,omitempty"`   // LoginLookup.Check is served
		Screens     bool `json:"screens,omitempty"`      // LoginLookup.Screen is served
		AdmitsProbe bool `json:"admits_probe,omitempty"` // its pg_hba.conf has clientauth.ProbeRule
	}
	gatewayBaseline struct {
		KnowsClients bool `json:"knows_clients,omitempty"` // it obeys RequiresHBA, and answers Find
		GuardsTrust  bool `json:"guards_trust,omitempty"`  // it lets no client gain by a trust rule for its own address
	}
)

var (
	supportedNode    = nodeBaseline{ChecksHBA: true, Screens: true, AdmitsProbe: true}
	supportedGateway = gatewayBaseline{KnowsClients: true, GuardsTrust: true}
)

// The values of NodeUpdate.Shut for an older release at either end.
const (
	nodeTooOld    = "the node is older than " + cluster.OldestPeer + ": update all nodes together, or nodes and gateways to " + cluster.OldestPeer + " first"
	gatewayTooOld = "the gateway is older than " + cluster.OldestPeer + ": update it"
)

const (
	heartbeatInterval = 500 * time.Millisecond // in both directions
	linkWriteTimeout  = 3 * time.Second        // per line
	maxLineBytes      = 16 << 10               // bytes
	// Concurrent lookups per gateway; must exceed concurrent logins, or they fall back to a standby with a stale
	// password.
	maxLookups      = 128
	minPollInterval = time.Millisecond // between samples: probes must not keep the agent from renewing the lease
)

// untilHeartbeat returns the time to the next heartbeat. All links share the instant, so an idle process wakes only
// once.
func untilHeartbeat(now time.Time) time.Duration {
	return heartbeatInterval - time.Duration(now.UnixNano())%heartbeatInterval
}

// writeLine writes one JSON line.
func writeLine(c net.Conn, message any) error {
	b, err := json.Marshal(message)
	if err == nil && len(b) >= maxLineBytes { // the reader would drop the link
		err = errors.New("the message is too long")
	}
	if err == nil {
		err = c.SetWriteDeadline(time.Now().Add(linkWriteTimeout))
	}
	if err == nil {
		_, err = c.Write(append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("write to the gateway's link: %w", err)
	}
	return nil
}

// readLines calls each for every JSON line. It always ends with an error, io.EOF at best.
func readLines[M any](r io.Reader, each func(m M, size int)) error {
	s := bufio.NewScanner(r)
	s.Buffer(nil, maxLineBytes)
	for s.Scan() {
		var m M
		if err := json.Unmarshal(s.Bytes(), &m); err != nil {
			return fmt.Errorf("read from the gateway's link: %w", err)
		}
		each(m, len(s.Bytes()))
	}
	if err := s.Err(); err != nil {
		return fmt.Errorf("read from the gateway's link: %w", err)
	}
	return io.EOF
}
