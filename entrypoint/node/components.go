// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"fmt"
	"sync"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/api/sql"
)

// component is a part of a node that runs beside the others until its context ends. If it fails before, the node ends: the
// container is started again with all its parts.
type component struct {
	name string
	run  func(context.Context) error
}

// startComponents starts components. The function that it returns ends them, and waits for that.
func (n *node) startComponents(ctx context.Context, list []component) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for _, c := range list {
		running.Go(func() {
			if err := c.run(ctx); err != nil && ctx.Err() == nil {
				n.fail(fmt.Errorf("%s: %w", c.name, err))
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// fail ends PID 1 at once.
func (n *node) fail(err error) {
	select {
	case n.fatal <- err:
	default: // it ends already
	}
}

// servers answer clients from before the cluster is formed until Postgres has ended. Their ports are open when servers returns,
// so that one that is taken ends the node before it has done anything.
func (n *node) servers(ctx context.Context) ([]component, error) {
	cfg := &n.opt.Config
	o := api.Options{Node: apiNode{n}, CA: n.caCertificate, Facts: n.facts, Log: n.log, Port: cfg.APIPort, Counters: n.counters, Store: n.kv, Token: cfg.APIToken.Reveal()}
	o.VerbatimToken = cfg.Verbatim.APIToken.Reveal()
	sock, err := api.ListenSocket(n.opt.Postgres.RunDir, -1, -1)
	if err != nil {
		return nil, err
	}
	local := api.NewLocal(o)
	list := []component{{"local api", func(ctx context.Context) error { return api.ServeLocal(ctx, sock, local, n.log) }}}
	o.Node = &cachedAPINode{apiNode: apiNode{n}}
	n.sqlServer = sql.New(o, n.peerOperation)
	if socket, err := sql.Listen(n.opt.Postgres.RunDir); err != nil { // its name is longer than that of the other socket
		n.log.Warn("nobody can ask this node in SQL", "err", err)
	} else {
		list = append(list, component{"sql", func(ctx context.Context) error { return n.sqlServer.Serve(ctx, socket) }})
	}
	if cfg.APIPort != 0 {
		ln, err := api.Listen(ctx, cfg.Listen, cfg.APIPort)
		if err != nil {
			return nil, err
		}
		open := api.NewHTTP(o)
		list = append(list, component{"http api", func(ctx context.Context) error { return api.Serve(ctx, ln, n.httpTLS(), open, n.log) }})
	}
	if cfg.GatewayPort != 0 {
		if err := n.openGatewayPorts(ctx); err != nil {
			return nil, err
		}
		list = append(list, component{"gateway", n.gatewayProc.Run})
	}
	return list, nil
}

// watchers run as long as the agent's loop does, and tell it what happens around it.
func (n *node) watchers() []component {
	list := []component{
		{"signals", infallible(n.forwardEvents)},
		{"pace", infallible(n.shell.procs.run)},
		{"beat", func(ctx context.Context) error { return n.ticker.run(ctx, n.tr.Load().Flush) }},
		{"raft", n.watchRaftFailure},
		{"store", infallible(n.kv.Run)},
	}
	if !n.opt.Agent.Witness {
		observed := n.ticker.subscribe()
		list = append(list, component{"postgres", infallible(func(ctx context.Context) { n.observe(ctx, observed) })})
		list = append(list, component{"disk space", infallible(n.watchSpace)}, component{"tablespaces", infallible(n.watchTablespaces)},
			component{"kit", infallible(n.saveKit)}, component{"wal archive", infallible(n.maintainWALArchive)})
	}
	return list
}

// infallible is the run of a component that never fails.
func infallible(run func(context.Context)) func(context.Context) error {
	return func(ctx context.Context) error {
		run(ctx)
		return nil
	}
}
