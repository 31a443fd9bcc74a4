// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

func TestClientTCP(t *testing.T) {
	defaults := clientauth.TCPSettings{KeepaliveIdleS: 10, KeepaliveIntervalS: 10, KeepaliveCount: 6, UserTimeoutMS: 120_000}
	for given, want := range map[[4]string]clientauth.TCPSettings{
		{}:                          defaults,
		{"soon", "-1", "3s", "2 m"}: defaults,
		{"0", "0", "0", "0"}:        {},
		{"5", "3", "4", "15s"}:      {KeepaliveIdleS: 5, KeepaliveIntervalS: 3, KeepaliveCount: 4, UserTimeoutMS: 15_000},
		{"1min", "2000ms", "", "9"}: {KeepaliveIdleS: 60, KeepaliveIntervalS: 2, KeepaliveCount: 6, UserTimeoutMS: 9},
	} {
		user := map[string]string{
			"tcp_keepalives_idle": given[0], "tcp_keepalives_interval": given[1], "tcp_keepalives_count": given[2], "tcp_user_timeout": given[3],
		}
		got := ClientTCP(user)
		if got != want {
			t.Errorf("%q: %+v", given, got)
		}
	}
}
