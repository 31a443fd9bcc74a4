// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package transport

import (
	"context"
	"net"

	"github.com/pgquorum/pgquorum/cluster"
)

// Deprecated: Use [Transport.DialProtocol].
func (t *Transport) Visit(ctx context.Context, to cluster.Incarnation, protocol string) (net.Conn, error) {
	return t.DialProtocol(ctx, to, protocol)
}
