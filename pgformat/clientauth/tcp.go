// SPDX-License-Identifier: Apache-2.0

package clientauth

// TCPSettings are those by which Postgres finds out that a client has vanished. Behind a gateway it sees only the
// gateway, so the gateway has to apply them (PROTOCOL 16.34). Zero leaves a value to the gateway.
type TCPSettings struct {
	KeepaliveIdleS     int `json:"keepalives_idle_s,omitempty"`
	KeepaliveIntervalS int `json:"keepalives_interval_s,omitempty"`
	KeepaliveCount     int `json:"keepalives_count,omitempty"`
	UserTimeoutMS      int `json:"user_timeout_ms,omitempty"`
}
