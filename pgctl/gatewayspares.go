// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/pgquorum/pgquorum/internal/cgroup"
)

// A gateway, pgquorum's proxy for clients, can keep an idle second login for a session on a standby, so that a failover
// need not wait for logins. These standing spares take connection slots and memory, and must not crowd out real
// clients.

// spareBytes is what a spare is taken to cost. A wrong guess only changes how many checks it takes to find the limit.
const spareBytes = 4 << 20

// connectionsSQL returns the connections that ordinary roles may have, and those that are taken.
const connectionsSQL = `SELECT current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
	- coalesce(current_setting('reserved_connections', true), '0')::int, count(*)
	FROM pg_stat_get_backend_idset() i WHERE pg_stat_get_backend_dbid(i) <> 0`

// SpareRoom returns how many more standing spares this server has room for. Below zero, so many should go (PROTOCOL 16.33).
func (c *GatewayClients) SpareRoom(ctx context.Context) (int, error) {
	if c == nil {
		return 0, ErrNotRunning
	}
	var ordinary, taken int
	out, err := c.p.queryForGateway(ctx, connectionsSQL)
	if err == nil {
		_, err = fmt.Sscan(strings.Join(out[0][0], " "), &ordinary, &taken)
	}
	if err != nil {
		return 0, fmt.Errorf("count the connections: %w", err)
	}
	self, _ := os.ReadFile(cgroup.Self) // without it, the root of the hierarchy counts
	return spareRoom(ordinary, taken, cgroup.OwnMemory(cgroup.Dir, string(self)), cgroup.HostMemory("/proc")), nil
}

// spareRoom leaves a quarter of the connections free, and of each memory whose size is known.
func spareRoom(ordinary, taken int, memories ...cgroup.Memory) int {
	room := ordinary*3/4 - taken
	for _, m := range memories {
		if m.Total > 0 {
			room = min(room, int((m.Available-m.Total/4)/spareBytes))
		}
	}
	return room
}
