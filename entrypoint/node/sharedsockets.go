// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/entrypoint/internal/sockets"
	"github.com/pgquorum/pgquorum/pgctl/conf"
)

// A gateway's container can stand in for that of a single server, so that psql and pgquorum's commands work inside it.
// It mounts each node's socket directory for that, to which the node adds three sockets: one for commands, one that
// hands out connections to Postgres from localhost, and one that relays clients to a primary on another machine. Only
// the node's user and root may open them.

// sharedSockets opens the sockets of PGQUORUM_SHARE_SOCKETS, and returns the components that serve them.
func sharedSockets(local http.Handler, server *localServer, relayed *sockets.Receiver, log *slog.Logger) ([]component, error) {
	port := func() int { return 0 } // a node that waits for its data has no server, but its status says why
	if server != nil {
		port = server.pg.Port
	}
	commands, err := listenShared(sockets.CommandSocket)
	if err != nil {
		return nil, err
	}
	loopback, err := listenShared(sockets.LoopbackSocket)
	if err != nil {
		return nil, errors.Join(err, commands.Close())
	}
	relay, err := listenShared(sockets.RelaySocket)
	if err != nil {
		return nil, errors.Join(err, commands.Close(), loopback.Close())
	}
	err = durable.Replace(filepath.Join(conf.DefaultSocketDir, sockets.NameFile), []byte(relayed.Self))
	if err != nil { // a full disk must not keep the node from starting
		log.Warn("could not write the node's name beside its sockets", "err", err)
	}
	return []component{
		{"shared relay", infallible(func(ctx context.Context) { sockets.NewForwarder(relayed).Serve(ctx, relay) })},
		{"shared api", func(ctx context.Context) error { return api.ServeLocal(ctx, commands, local, log) }},
		{"shared loopback", infallible(func(ctx context.Context) { sockets.ServeLoopback(ctx, loopback, port) })},
	}, nil
}

func listenShared(name string) (net.Listener, error) {
	ln, err := api.ListenUnix(filepath.Join(conf.DefaultSocketDir, name), 0o600, -1, -1)
	if err != nil {
		return nil, fmt.Errorf("PGQUORUM_SHARE_SOCKETS needs a writable volume at %s: %w", conf.DefaultSocketDir, err)
	}
	return ln, nil
}
