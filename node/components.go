// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"fmt"
	"sync"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/node/sockets"
)

// component is a goroutine of a node that runs until its context is cancelled. If it fails earlier, the node exits and
// the container restarts.
type component struct {
	name string
	run  func(context.Context) error
}

// startComponents starts components. The returned function cancels them and waits.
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

// fail makes PID 1 exit at once.
func (n *node) fail(err error) {
	select {
	case n.fatal <- err:
	default: // already exiting
	}
}

// servers returns the components that serve clients, from before bootstrap until Postgres has exited. It opens their
// ports, so that a port in use fails the node before it has changed anything.
func (n *node) servers(ctx context.Context) ([]component, error) {
	cfg := &n.opt.Config
	o := api.Options{
		Node: apiNode{n}, CA: n.caCertificate, Facts: n.operator.Facts, Client: n.operator.Client, Log: n.log, Port: cfg.APIPort, Counters: n.counters,
		Store: n.kv, Tokens: nodeSecrets{n}.tokens, Config: n.operator.NodeConfig, FirstTask: swarmService(cfg.SwarmService).hasNoNamedTask,
	}
	sock, err := api.ListenSocket(n.opt.Postgres.RunDir, -1, -1)
	if err != nil {
		return nil, err
	}
	local := api.NewLocal(o)
	list := []component{{"local api", func(ctx context.Context) error { return api.ServeLocal(ctx, sock, local, n.log) }}}
	if n.relayed != nil { // PGQUORUM_SHARE_SOCKETS: a gateway's container mounts this node's sockets
		shared, err := sharedSockets(sockets.ShareTLS(local, n.clients.ServerTLS), n.server, n.relayed, n.log)
		if err != nil {
			return nil, err
		}
		list = append(list, shared...)
	}
	o.Node = &cachedAPINode{apiNode: apiNode{n}}
	n.sqlServer = sql.New(o, n.operator.Operation)
	if socket, err := sql.Listen(n.opt.Postgres.RunDir); err != nil { // its path is longer than the other socket's
		n.log.Warn("the sql functions are unavailable on this node", "err", err)
	} else {
		list = append(list, component{"sql", func(ctx context.Context) error { return n.sqlServer.Serve(ctx, socket) }})
	}
	if cfg.APIPort != 0 {
		ln, err := api.Listen(ctx, cfg.Listen, cfg.APIPort)
		if err != nil {
			return nil, err
		}
		o.Trends = &api.Trends{Clock: Now}
		list = append(list, component{"trends", infallible(func(ctx context.Context) { o.Trends.Run(ctx, o.Node, n.pulse.After) })})
		open := api.NewHTTP(o)
		list = append(list, component{"http api", func(ctx context.Context) error { return api.Serve(ctx, ln, n.httpTLS(), open, n.log) }})
	}
	if !cfg.Notify.Empty() { // not among the watchers: a standby cluster has no agent
		list = append(list, component{"notifications", nodeSecrets{n}.rerun(func(c *config.Config) config.Secret { return c.Notify }, n.notify)})
	}
	if !cfg.NotifyAlive.Empty() {
		list = append(list, component{"heartbeat", nodeSecrets{n}.rerun(func(c *config.Config) config.Secret { return c.NotifyAlive }, n.heartbeat)})
	}
	if n.mount != nil {
		list = append(list, component{"data mount", n.mount.run})
	}
	if cfg.GatewayPort != 0 {
		if err := n.openGatewayPorts(ctx); err != nil {
			return nil, err
		}
		list = append(list, component{"gateway", n.gatewayProc.Run})
	}
	if n.tunnels != nil {
		list = append(list, component{"tunnels", n.tunnels.child.Run})
	}
	return append(list, component{"secrets", infallible(nodeSecrets{n}.run)}), nil
}

// watchers returns the components that feed events to the loop of the agent, the state machine that decides what this
// node does. n.pulse.After is a timer that fires with the node's shared tick, so that an idle node wakes less often.
func (n *node) watchers() []component {
	configTicks := n.ticker.subscribe()
	list := []component{
		{"signals", infallible(n.forwardEvents)},
		{"cpu limiter", infallible(n.shell.procs.run)},
		{"ticker", func(ctx context.Context) error { return n.ticker.run(ctx, n.tr.Load().Flush) }},
		{"raft", n.watchRaftFailure},
		{"store", infallible(n.kv.Run)},
		{"configuration", infallible(func(ctx context.Context) { n.replicateConfig(ctx, configTicks) })},
	}
	// A restore, or the promotion of a standby cluster, leaves keys in a file for the key-value store.
	if fsinfo.Resolves(n.restoredStoreFile()) || n.opt.Config.Restore != "" || n.hasFollowed() {
		list = append(list, component{"restored store", infallible(n.restoreStore)})
	}
	if n.opt.LogQueue != nil {
		list = append(list, component{"log", infallible(logWatcher{n.opt.LogQueue.Dropped, n.pulse.After, n.loop.Post}.run)})
	}
	if n.follower != nil { // it was in a standby cluster, and may still have a slot on the server that it followed
		list = append(list, component{"former source", infallible(n.follower.DropSlot)})
	}
	if s := n.server; s != nil {
		observed := n.ticker.subscribe()
		list = append(list, component{"postgres", infallible(func(ctx context.Context) { s.observe(ctx, observed) })})
		list = append(list, component{"disk space", infallible(s.watchSpace)}, component{"scratch", infallible(n.sweepScratch)})
		list = append(list, component{"autovacuum counters", infallible(s.rebuildCounters)})
		list = append(list, component{"file access", infallible(s.watchFiles)})
		if n.inPlace == nil {
			list = append(list, component{"tablespaces", infallible(s.watchTablespaces)}, component{"wal archive", infallible(s.maintainWALArchive)})
			list = append(list, component{"store for standby clusters", infallible(n.demotion.publishStore)})
			list = append(list, component{"gateway leases", infallible(func(ctx context.Context) { n.gateways.Leases.Run(ctx, &n.pulse) })})
			// These two check that clients get through the gateways, and that the nodes' Postgres ports are open.
			list = append(list, component{"entrance", infallible(entranceWatch{n}.run)}, component{"ports", infallible(portWatcher{n}.run)})
		}
		list = append(list, component{"scrub", infallible(func(ctx context.Context) { s.pages.Run(ctx) })})
		// This notices checks that hang or keep failing, which the agent would take for no change.
		list = append(list, component{"freshness", infallible(func(ctx context.Context) { n.fresh.watch(ctx, n.pulse.After, n.loop.Post) })})
	}
	return list
}

// infallible adapts a component that never fails.
func infallible(run func(context.Context)) func(context.Context) error {
	return func(ctx context.Context) error {
		run(ctx)
		return nil
	}
}
