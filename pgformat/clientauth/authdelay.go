// SPDX-License-Identifier: Apache-2.0

package clientauth

import "time"

// AuthDelay is what the module auth_delay makes a wrong password cost at a server. The zero value means nothing.
type AuthDelay struct {
	Wait time.Duration `json:"wait"` // before the refusal
	// Connections is max_connections. A refusal holds a connection while it waits, so only that many can wait at once.
	Connections int `json:"connections"`
}
