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
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/node/sockets"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// A gateway's container can stand in for that of a single server, so that psql and pgquorum's commands work inside it.
// It mounts each node's socket directory for that, to which the node adds four sockets: one for commands, one that
// hands out connections to Postgres from localhost, one that relays clients to a primary on another machine, and one that
// takes mounted files that were replaced. Only the node's user and root may open them.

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
	renewals, err := listenShared(sockets.MountSocket)
	if err != nil {
		return nil, errors.Join(err, commands.Close(), loopback.Close(), relay.Close())
	}
	receiver := sockets.MountReceiver{Points: mounts.Renewable, Renewed: mounts.OfProcess, Apply: server.applyRenewedRules, Log: log}
	err = durable.Replace(filepath.Join(conf.DefaultSocketDir, sockets.NameFile), []byte(relayed.Self))
	if err != nil { // a full disk must not keep the node from starting
		log.Warn("could not write the node's name beside its sockets", "err", err)
	}
	return []component{
		{"shared relay", infallible(func(ctx context.Context) { sockets.NewForwarder(relayed).Serve(ctx, relay) })},
		{"shared api", func(ctx context.Context) error { return api.ServeLocal(ctx, commands, local, log) }},
		{"shared loopback", infallible(func(ctx context.Context) { sockets.ServeLoopback(ctx, loopback, port) })},
		{"shared mounts", infallible(func(ctx context.Context) { receiver.Serve(ctx, renewals) })},
	}, nil
}

// applyRenewedRules returns once Postgres has the rules of mounts that a gateway has passed on. s may be nil.
func (s *localServer) applyRenewedRules(ctx context.Context) error {
	if s == nil {
		return nil
	}
	changed, err := s.pg.RefreshHBA()
	if err != nil || !changed {
		return err
	}
	// RefreshHBA has only sent the signal. If this fails, as during a stop, the next start has the rules anyway.
	if err := s.pg.ReloadConfig(ctx); err != nil {
		s.n.log.Debug("the reload of replaced rules is not confirmed", "err", err)
	}
	return nil
}

func listenShared(name string) (net.Listener, error) {
	ln, err := api.ListenUnix(filepath.Join(conf.DefaultSocketDir, name), 0o600, -1, -1)
	if err != nil {
		return nil, fmt.Errorf("PGQUORUM_SHARE_SOCKETS needs a writable volume at %s: %w", conf.DefaultSocketDir, err)
	}
	return ln, nil
}
