// SPDX-License-Identifier: Apache-2.0

package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/entrypoint/archive"
	"github.com/pgquorum/pgquorum/internal/entrypoint/gatewayproc"
	"github.com/pgquorum/pgquorum/pgctl/proc"
	"github.com/pgquorum/pgquorum/raft"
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

// openGatewayPorts opens the ports of this node's own gateway.
func (n *node) openGatewayPorts(ctx context.Context) error {
	cfg := &n.opt.Config
	ports, err := gatewayproc.Listen(ctx, cfg.Listen, cfg.GatewayPort)
	if err != nil {
		return err
	}
	n.gatewayProc, err = gatewayproc.New(gatewayproc.Options{
		Order:    gatewayproc.Order{Nodes: gatewayproc.Nodes(cfg.Members), Key: n.gatewayKey, VerbatimKey: n.verbatimGatewayKey, TLSOnly: cfg.GatewayTLS == config.TLSRequire, LogLevel: cfg.LogLevel, LogFormat: cfg.LogFormat},
		Children: n.opt.Children, Log: n.log,
		Env: slices.DeleteFunc(slices.Clone(n.opt.Postgres.Env), func(kv string) bool { return !strings.HasPrefix(kv, "TZ=") }), // for its log
	}, ports)
	return err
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

// backupComponents run until Postgres has ended: what it wrote last belongs to them.
func (n *node) backupComponents() []component {
	if n.opt.Agent.Witness {
		return nil
	}
	list := []component{{"backup settings", infallible(n.reportBackupSettings)}}
	if n.opt.Config.Backup != "" {
		list = append(list, component{"backups", infallible(n.backupSupervisor().Run)})
	}
	return list
}

func (n *node) reportBackupSettings(context.Context) {
	lost, err := archive.SettingLost(&n.opt.Config, n.opt.Postgres.StateDir, n.opt.Postgres.DataDir)
	if err != nil {
		n.log.Warn("the volume does not record whether backups are expected", "err", err)
	}
	if lost {
		n.log.Warn("configuration", "reason", "PGQUORUM_BACKUP was set on this node and is missing now: set it again, or set it to off")
	}
	n.loop.Post(agent.BackupSettings{Lost: lost, Restore: n.opt.Config.Restore != ""})
}

// backupSupervisor is what makes this node's backups.
func (n *node) backupSupervisor() *archive.Keeper {
	image, _ := n.pg.Majors()
	return &archive.Keeper{
		Config: &n.opt.Config, Postgres: &n.opt.Postgres, Major: image, Children: n.opt.Children, Log: n.log,
		Look: func() backup.Scene { return archive.Scene(apiNode{n}.View(), n.pg.Local()) },
		Last: func() backup.Scene { return archive.LastScene(n.fsm.State(), n.opt.Agent.Self) },
		Tell: func(a cluster.Archive) { n.loop.Post(agent.ArchiveSeen{Archive: a}) },
	}
}

const (
	kitDelay         = 2 * time.Minute // a container that lives shorter needs no kit
	kitRetryInterval = time.Hour
)

// saveKit has a process of its own copy the image's Postgres to the volume, once Postgres has run for a while (PROTOCOL 20.1).
func (n *node) saveKit(ctx context.Context) {
	for wait := kitDelay; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
		if !n.pg.Running() {
			continue
		}
		var said bytes.Buffer
		program, err := os.Executable()
		if err == nil {
			err = n.opt.Children.Run(ctx, proc.Spec{
				Path: program, Args: []string{"kit"}, Stderr: &said, Setpgid: true, Aside: true,
				Env: append(slices.Clone(n.opt.Postgres.Env), "PGQUORUM_STATE_DIR="+n.opt.Postgres.StateDir),
			})
		}
		if err == nil {
			return
		}
		if ctx.Err() == nil {
			n.log.Info("a newer image will not find this one's postgres on the volume", "err", err, "reason", strings.TrimSpace(said.String()))
		}
		wait = kitRetryInterval
	}
}

// infallible is the run of a component that never fails.
func infallible(run func(context.Context)) func(context.Context) error {
	return func(ctx context.Context) error {
		run(ctx)
		return nil
	}
}

// watchRaftFailure returns when raft cannot go on. If the volume was rolled back, the next start has the others refuse it.
func (n *node) watchRaftFailure(ctx context.Context) error {
	select {
	case err := <-n.raft.Fatal():
		if errors.Is(err, raft.ErrRolledBack) {
			err = errors.Join(fmt.Errorf("%w. Give this node an empty volume: it copies the data", err), n.files.saveRolledBack())
		}
		return err
	case <-ctx.Done():
		return nil
	}
}
