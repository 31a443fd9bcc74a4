// SPDX-License-Identifier: Apache-2.0

package node

import (
	"bytes"
	"context"
	"net"
	"os"
	"time"
)

// swarmService is the name of the Swarm service that runs this node, or empty.
type swarmService string

// hasNoNamedTask reports whether the service is on an overlay, where none of its tasks has passed its health check. The
// peers' own names would not tell: they may be mistyped, or resolve to the machines.
func (s swarmService) hasNoNamedTask(ctx context.Context) bool {
	resolvers, _ := os.ReadFile("/etc/resolv.conf")
	if hasDockerDNS := bytes.Contains(resolvers, []byte("nameserver 127.0.0.11\n")); s == "" || !hasDockerDNS {
		return false
	}
	// Docker answers at once for a name that it knows. It forwards others to servers that may stay silent.
	short, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, err := net.DefaultResolver.LookupNetIP(short, "ip4", "tasks."+string(s)+".")
	return err != nil && ctx.Err() == nil
}
