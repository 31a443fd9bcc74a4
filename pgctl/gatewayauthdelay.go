// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// AuthDelay returns what a wrong password costs here. A gateway that checks passwords itself has to charge the same, because
// Postgres never sees those logins fail (PROTOCOL 16.10.a).
func (c *GatewayClients) AuthDelay(ctx context.Context) (clientauth.AuthDelay, error) {
	// This is asked at each login, so a server without the module is spared the query.
	if c == nil || !strings.Contains(c.p.config.UserSettingsAtStart()["shared_preload_libraries"], "auth_delay") {
		return clientauth.AuthDelay{}, nil
	}
	out, err := c.p.queryForGateway(ctx, "SELECT setting, current_setting('max_connections') FROM pg_settings WHERE name = 'auth_delay.milliseconds'")
	if err != nil {
		return clientauth.AuthDelay{}, fmt.Errorf("look up auth_delay: %w", err)
	}
	rows := lastResult(out)
	if len(rows) == 0 { // another library has a similar name
		return clientauth.AuthDelay{}, nil
	}
	milliseconds, _ := strconv.Atoi(rows[0][0]) // both are integers
	connections, _ := strconv.Atoi(rows[0][1])
	return clientauth.AuthDelay{Wait: time.Duration(milliseconds) * time.Millisecond, Connections: connections}, nil
}
