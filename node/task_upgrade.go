// SPDX-License-Identifier: Apache-2.0

package node

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/progress"
	"github.com/pgquorum/pgquorum/node/sockets"
	"github.com/pgquorum/pgquorum/pgctl"
)

// A node's part in an upgrade to another major version, in steps that its agent orders (PROTOCOL 20). After a dry run,
// the stopped primary runs pg_upgrade, and a standby builds the same result from what the primary sends and from its
// own files. Both keep it as their alternate data directory, a second one beside that in use. It is installed only
// after an election has chosen it, so until then the cluster can go on with the old data.

// copyProtocol is the ALPN protocol on the raft port in which one node sends the output of pg_upgrade to another.
const copyProtocol = "pgquorum-copy/1"

// replayLimit is how long a standby may take to replay what it has, before its data can be replaced.
const replayLimit = 10 * time.Second

// serveNonLink serves a connection to the raft port that is not a member link: a gateway, a relayed client, or the
// transfer of upgraded data or unlogged tables.
func (n *node) serveNonLink(ctx context.Context, c *tls.Conn) {
	switch c.ConnectionState().NegotiatedProtocol {
	case copyProtocol:
		n.sendUpgraded(ctx, c)
	case unloggedProtocol:
		n.server.unlogged.receive(ctx, c)
	case sockets.RelayProtocol:
		n.relayed.Serve(ctx, c)
	default:
		n.gateways.Serve(ctx, c)
	}
}

func (n *node) sendUpgraded(ctx context.Context, c *tls.Conn) {
	defer context.AfterFunc(ctx, func() { _ = c.NetConn().Close() })()
	w := bufio.NewWriterSize(c, 1<<18)
	if err := errors.Join(n.pg.PackUpgraded(w), w.Flush(), c.Close()); err != nil {
		n.log.Warn("send the upgraded data", "err", err)
	}
}

// upgrade does the tasks of an upgrade to another major version (PROTOCOL 20).
func (s *localServer) upgrade(ctx context.Context, t agent.Task, show func(string)) (r agent.Result, err error) {
	ctx = pgctl.WithUpgradeSteps(ctx, progress.Report(time.Now, show, s.n.log))
	pg := s.pg
	switch t.Kind {
	case agent.TaskDryRunUpgrade:
		if err = pg.CheckUpgradeSettings(ctx); err == nil && !t.Request.SettingsOnly {
			r.Note, err = pg.DryRunUpgrade(ctx)
		}
	case agent.TaskInitUpgradeTarget:
		if t.Keep { // the only data node upgrades a copy, and keeps the original for a rollback
			return r, s.copyUpgrade.Prepare(ctx)
		}
		err = pg.PrepareUpgrade(ctx)
	case agent.TaskAnalyze:
		err = pg.CollectStatistics(ctx, t.Upgraded)
	case agent.TaskDropAlternate:
		err = pg.DropAlternateDataDir()
	case agent.TaskCheckAlternate:
		r.Beside, err = s.restoreSite.CheckAlternate()
	case agent.TaskInstall:
		// The floor and the mark are stored WAL positions of the data that was in use, and mean nothing for the other.
		if err = errors.Join(s.n.files.saveFloor(cluster.Position{}), s.n.files.mark.forget(), pg.InstallAlternateDataDir(ctx, t.Keep)); err == nil {
			return s.inspect(ctx)
		}
	default: // agent.TaskUpgrade
		if t.Peer != 0 { // a standby, which gets the result from that node; Beside describes the alternate directory
			r.Beside, err = s.receiveUpgrade(ctx, t)
		} else {
			upgrade := pg.Upgrade
			if t.Keep {
				upgrade = s.copyUpgrade.Run
			}
			s.n.archiveLastWAL(ctx)
			r.Beside, err = upgrade(ctx, t.Timeline)
			r.Untouched = errors.Is(err, pgctl.ErrUpgradeDeclined)
		}
	}
	return r, err
}

// receiveUpgrade stops the standby and rebuilds a peer's upgraded data from its own files.
func (s *localServer) receiveUpgrade(ctx context.Context, t agent.Task) (u cluster.Upgraded, err error) {
	pg := s.pg
	limit, cancel := context.WithTimeout(ctx, replayLimit)
	defer cancel()
	if pg.Running() {
		if _, err := pg.ResumeReplay(limit); err != nil {
			return u, err
		}
	}
	if err := pg.AwaitReplay(limit); err != nil {
		return u, err
	}
	// The checkpoint may have gigabytes to write, and a killed server is useless here.
	if _, err := pg.Stop(ctx, pgctl.StopSpec{Timeout: cluster.UpgradeLimit / 2}); err != nil {
		return u, err
	}
	c, err := s.n.tr.Load().DialProtocol(ctx, t.Peer, copyProtocol)
	if err != nil {
		return u, err
	}
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	u, err = pg.ReceiveUpgrade(ctx, bufio.NewReaderSize(c, 1<<18))
	return u, errors.Join(err, c.Close())
}
