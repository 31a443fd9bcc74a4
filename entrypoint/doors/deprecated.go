// SPDX-License-Identifier: Apache-2.0

// Package doors forwards the names of release 0.1.0 to entrypoint/internal/gatewayproc.
//
// Deprecated: It only keeps programs compiling that were written against that release.
package doors

import (
	"context"
	"net"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/entrypoint/internal/gatewayproc"
	"github.com/pgquorum/pgquorum/gateway"
)

var Args = gatewayproc.Args

type Doors = gatewayproc.Supervisor

func Listen(ctx context.Context, host string, port int) ([]net.Listener, error) {
	return gatewayproc.Listen(ctx, host, port)
}

func New(opt gatewayproc.Options, ports []net.Listener) (*gatewayproc.Supervisor, error) {
	return gatewayproc.New(opt, ports)
}

func Nodes(members []config.Peer) []gateway.Node { return gatewayproc.Nodes(members) }

type Options = gatewayproc.Options

type Order = gatewayproc.ChildConfig

func Serve(ctx context.Context, run func(context.Context, gatewayproc.ChildConfig, map[gateway.PortKind]net.Listener) error) error {
	return gatewayproc.Serve(ctx, run)
}
