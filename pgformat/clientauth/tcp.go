// SPDX-License-Identifier: Apache-2.0

package clientauth

import "net/netip"

// TCPSettings are those by which Postgres finds out that a client has vanished. Behind a gateway it sees only the
// gateway, so the gateway has to apply them (PROTOCOL 16.34). Zero leaves a value to the gateway.
type TCPSettings struct {
	KeepaliveIdleS     int `json:"keepalives_idle_s,omitempty"`
	KeepaliveIntervalS int `json:"keepalives_interval_s,omitempty"`
	KeepaliveCount     int `json:"keepalives_count,omitempty"`
	UserTimeoutMS      int `json:"user_timeout_ms,omitempty"`
}

// Listening is where a server listens, by its listen_addresses (PROTOCOL 16.40.b). The zero value is everywhere.
type Listening struct {
	IPv4 Reach `json:"ipv4,omitempty"`
	IPv6 Reach `json:"ipv6,omitempty"`
}

// Reach is from where a server can be reached in one address family.
type Reach string

// The reaches.
const (
	Network  Reach = ""
	Loopback Reach = "loopback"
	Nowhere  Reach = "nowhere"
)

// Hears reports whether a client at this address could connect to the server.
func (l Listening) Hears(client netip.Addr) bool {
	reach := l.IPv6
	if client.Is4() {
		reach = l.IPv4
	}
	return reach == Network || (reach == Loopback && client.IsLoopback())
}
