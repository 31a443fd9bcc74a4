// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"time"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// tcpDefaults are our defaults for the connections of clients.
var tcpDefaults = [][2]string{
	// A client on a dead host keeps its locks this long. It also disconnects a client that pauses in a large
	// result.
	{"tcp_user_timeout", "2min"},
	// Middleboxes drop idle connections; a Docker Swarm VIP does after 15 minutes. Also, a client that gave up
	// during a partition keeps its locks until the next probe.
	{"tcp_keepalives_idle", "10"},
	{"tcp_keepalives_interval", "10"},
	{"tcp_keepalives_count", "6"},
}

// ClientTCP returns what Postgres applies to its clients' connections, given the user's settings. An invalid value counts
// as unset.
func ClientTCP(user map[string]string) clientauth.TCPSettings {
	values := map[string]int{}
	for _, setting := range tcpDefaults {
		name, ours := setting[0], setting[1]
		value, isValid := parseTCPSetting(name, user[name])
		if !isValid || value < 0 {
			value, _ = parseTCPSetting(name, ours)
		}
		values[name] = value
	}
	return clientauth.TCPSettings{
		KeepaliveIdleS: values["tcp_keepalives_idle"], KeepaliveIntervalS: values["tcp_keepalives_interval"],
		KeepaliveCount: values["tcp_keepalives_count"], UserTimeoutMS: values["tcp_user_timeout"],
	}
}

// parseTCPSetting returns a value in the setting's own unit.
func parseTCPSetting(name, text string) (value int, isValid bool) {
	unit := time.Second
	switch name {
	case "tcp_keepalives_count":
		return guc.Int(text)
	case "tcp_user_timeout":
		unit = time.Millisecond
	}
	d, isValid := guc.Duration(text, unit)
	return int(d / unit), isValid
}
