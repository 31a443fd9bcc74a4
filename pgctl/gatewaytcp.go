// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"time"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// Behind a gateway, pgquorum's proxy for clients, the TCP settings of Postgres reach only the connection to the
// gateway. So the node tells them to the gateway, which has the connections to the clients.

// tcpReadingTTL spares each update to a gateway a look at the configuration files.
const tcpReadingTTL = 2 * time.Second

type tcpReading struct {
	settings clientauth.TCPSettings
	at       time.Time
}

// TCPSettings returns the keepalives and the user timeout in Postgres' configuration, or nil on a node without Postgres.
// The caller must not change them.
func (c *GatewayClients) TCPSettings() *clientauth.TCPSettings {
	if c == nil {
		return nil
	}
	last := c.tcp.Load()
	if last == nil || time.Since(last.at) >= tcpReadingTTL {
		last = &tcpReading{conf.ClientTCP(c.p.config.UserSettings()), time.Now()}
		c.tcp.Store(last)
	}
	return &last.settings
}

// Listening returns where the running Postgres listens.
func (c *GatewayClients) Listening() clientauth.Listening {
	if c == nil {
		return clientauth.Listening{}
	}
	return conf.Listening(c.p.config.UserSettingsAtStart())
}
