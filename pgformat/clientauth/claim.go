// SPDX-License-Identifier: Apache-2.0

package clientauth

import "net/netip"

// Claim identifies a backend that a gateway uses (PROTOCOL 16.54). PIDs and ports are given out again, but only to processes
// that start after StartedBy.
type Claim struct {
	PID       uint32         `json:"pid,omitempty"`        // zero: the gateway cannot read the login, and the port counts instead
	From      netip.AddrPort `json:"from,omitzero"`        // the backend's client; with a PID, the port is zero
	StartedBy uint64         `json:"started_by,omitempty"` // in the unit of start times in the node's /proc
}

// Matches reports whether a backend with this start time is the claimed one.
func (c Claim) Matches(b Backend, started uint64) bool {
	if started > c.StartedBy || b.From.Addr() != c.From.Addr() {
		return false
	}
	if c.PID != 0 {
		return b.PID == c.PID
	}
	return b.From.Port() == c.From.Port()
}
