// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
	"github.com/pgquorum/pgquorum/pgctl/server/gate"
	"github.com/pgquorum/pgquorum/pgctl/server/pgconfig"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// Package pgconfig writes the configuration files, and needs the server to check and load them. It cannot import this
// package, so this file gives it the server through an interface: its state, sessions, and the program postgres. The
// gate is what keeps clients out or lets them in, by replacing pg_hba.conf and testing the result with a login.

func (p *Postgres) newConfig(args conf.Args) *pgconfig.Manager {
	o := p.opt
	// Doubt is what timeouts grow by on a starved machine. BorrowedRole is a superuser that stands in for ours in the
	// copy of another server. Ending tells the log filter when sessions are terminated on purpose.
	return pgconfig.New(configServer{p}, pgconfig.Options{
		DataDir: o.DataDir, Dir: p.confDir(), RunDir: o.RunDir, Args: args, Env: o.Env, OSUser: o.OSUser, Tuned: o.Tuned, Tune: o.Tune,
		Node: o.Node, Incarnation: o.Incarnation, ReplUser: o.ReplUser, ReplTLS: o.ReplTLS, ReplFrom: o.ReplFrom, OwnSessions: int(poolSize),
		Linked: o.Linked, BorrowedRole: p.borrowedRole, Certificate: func() pgconfig.Certificate { return p.creds().certificate() },
		Perimeter: o.Perimeter, InPlace: o.InPlace,
		Space: p.Space, Doubt: p.doubt, LoginTimeout: p.loginTimeout, Save: p.writer.save, Log: o.Log, Ending: &p.ending, StandbyFeedback: o.StandbyFeedback,
	})
}

func (c Credentials) certificate() pgconfig.Certificate {
	return pgconfig.Certificate{Cert: c.Cert, Key: c.Key, Root: c.Root}
}

// configServer is a pgconfig.Server.
//
// A server is unopened if it was elected and accepts no connections before its promotion. The pinned settings are those
// that our own sessions set at their login, whatever the user has configured.
type configServer struct{ p *Postgres }

func (c configServer) Major() int                        { return c.p.major() }
func (c configServer) Unopened() bool                    { return c.p.isUnopened() }
func (c configServer) SignalReload() error               { return c.p.signalReload() }
func (c configServer) Gate() (*gate.Gate, int, error)    { return c.p.runningGate() }
func (c configServer) PinnedSettings() map[string]string { return c.p.sessionSettings() }
func (c configServer) MissingLibraries(set map[string]string) []string {
	return c.p.findLibraries(set).Missing
}

func (c configServer) State() (_ pgconfig.Postmaster, started, stopping bool) {
	s, started, stopping := c.p.supervisor.state()
	if s == nil {
		return pgconfig.Postmaster{}, false, false
	}
	return pgconfig.Postmaster{PID: s.child.Pid(), Began: s.began, Major: s.major, Preload: s.preload}, started, stopping
}

func (c configServer) Run(ctx context.Context, args []string, stderr func(string)) (out string, refused bool, err error) {
	out, err = c.p.runTool(ctx, toolSpec{name: "postgres", args: args, env: c.p.envWithUserName(), stderr: stderr})
	return out, exitedByItself(err), err
}

func (c configServer) Query(ctx context.Context, sql string) ([][]string, error) {
	out, err := c.p.queryPooled(ctx, forMonitoring, sql)
	return lastResult(out), err
}

func (c configServer) Exec(ctx context.Context, name, sql string) error {
	_, err := c.p.execFresh(ctx, name, sql)
	return err
}

func (c configServer) Connect(ctx context.Context, l pgconfig.Login) (_ pgconfig.Session, err error) {
	var s *session
	switch {
	case l.Database != "":
		s, err = c.p.login(ctx, l.Database, c.p.startupParams("check", l.Settings), nil)
	// If no connection slot is free, it logs in as a WAL sender.
	case l.EvenIfFull:
		s, err = evenIfFull(c.p.connect)(ctx, "check", l.Settings)
	default:
		s, err = c.p.connect(ctx, "check", l.Settings)
	}
	if err != nil {
		return pgconfig.Session{}, err
	}
	return pgconfig.Session{Close: s.close, Query: func(ctx context.Context, sql string) ([][]string, error) {
		out, err := s.query(ctx, sql)
		return lastResult(out), err
	}}, nil
}

// runningGate returns the gate of the running server, and the PID of its postmaster.
func (p *Postgres) runningGate() (*gate.Gate, int, error) {
	s := p.supervisor.current()
	if s == nil {
		return nil, 0, ErrNotRunning
	}
	dir, port, err := s.address()
	if err != nil {
		return nil, 0, err
	}
	// Spares are idle backends that gateways have opened ahead of a promotion, and that closing the gate leaves alone.
	return gate.New(gate.Options{
		HBAFile: p.confFile("pg_hba.conf"), Socket: upstream.SocketPath(dir, port),
		LocalRole: conf.LocalRole, ReplicationRole: p.opt.ReplUser, ClusterName: s.clusterName, Standby: fsinfo.HasEntry(p.dataFile("standby.signal")),
		Doubt: p.doubt(), Spares: p.opt.Spares,
	}), s.child.Pid(), nil
}
