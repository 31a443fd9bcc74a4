// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/replication/promote"
	"github.com/pgquorum/pgquorum/pgctl/replication/slots"
	"github.com/pgquorum/pgquorum/pgctl/server/pgconfig"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// InPlace is the Postgres of a node in place (PROTOCOL 27). The image's plain server may be started on its data at any
// time, so nothing of the cluster may be in there: no role, and no slot. Our sessions borrow the first superuser, and
// wal_keep_size holds the WAL for the backups. InPlace overrides the methods of Postgres that would leave such a trace, or
// that guard a failover.
type InPlace struct {
	*Postgres
	wal *walKeeper
}

// InPlaceOf returns that of a server with Options.InPlace.
func InPlaceOf(p *Postgres) InPlace {
	return InPlace{p, newWALKeeper(p.opt.DataDir, p.stateFile(keptWALFile), p.Space, p.config)}
}

// ownRole is the role of the sessions that other programs open for us.
func (p *Postgres) ownRole() string {
	if p.opt.InPlace != nil {
		return p.borrowedRole()
	}
	return conf.LocalRole
}

// markedRole returns one of the cluster's roles for a versions.Marker, or "" in place.
func (p *Postgres) markedRole(role string) string {
	if p.opt.InPlace != nil {
		return ""
	}
	return role
}

// plainEnv is the environment of a postmaster in place. It keeps the variables of libpq, which the user's archive_command
// or dblink may need, unless a WAL receiver of ours would obey them.
func (p *Postgres) plainEnv() []string {
	if fsinfo.HasEntry(p.dataFile("standby.signal")) {
		return p.env
	}
	return slices.DeleteFunc(slices.Clone(p.opt.Env), func(kv string) bool { return strings.HasPrefix(kv, "POSTGRES_PASSWORD") })
}

// firstSuperuserSQL prefers the role that initdb has created, which cannot be dropped.
var firstSuperuserSQL = "SELECT " + answerSQL("rolname") + " FROM pg_authid WHERE rolsuper AND rolcanlogin ORDER BY oid LIMIT 1\n"

// Recover also checks that the server's options leave it on our data directory.
func (p InPlace) Recover(ctx context.Context) error {
	if dir := cmp.Or(p.config.UserSettings()["data_directory"], p.config.Args.DataDir); dir != "" && !fsinfo.Same(dir, p.opt.DataDir) {
		return fmt.Errorf("the server's data is in %s, and not in PGDATA: set PGDATA to that", dir)
	}
	// Only a server that serves clients is taken over.
	if pid := RunningPostmaster(p.opt.DataDir); pid != 0 && p.dir.Exchanges() {
		left := proc.Watch(pid, "postgres")
		if err := left.Signal(syscall.SIGINT); err != nil {
			return err
		}
		if _, err := left.Wait(ctx); err != nil {
			return err
		}
	}
	return p.Postgres.Recover(ctx)
}

// BeginExchange records that the plain server must not start until a primary has run again.
func (p InPlace) BeginExchange() error {
	return durable.WriteFile(p.stateFile(datadir.ExchangeFile), nil)
}

// Stop is the stop before an exchange of the data.
func (p InPlace) Stop(ctx context.Context, spec StopSpec) (Stopped, error) {
	if err := p.BeginExchange(); err != nil {
		return Stopped{}, err
	}
	return p.Postgres.Stop(ctx, spec)
}

// Prepare finds the superuser as which our sessions log in. Crash recovery runs first if it is needed.
func (p InPlace) Prepare(ctx context.Context) error {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	names, err := StandaloneOf(p.Postgres).run(ctx, "", firstSuperuserSQL)
	if err != nil {
		return fmt.Errorf("find a superuser: %w", err)
	}
	if len(names) == 0 {
		return errors.New("no superuser may log in")
	}
	return p.BorrowRole(names[0])
}

// Start starts Postgres, or takes over the one that an earlier process of this node has left running.
func (p InPlace) Start(ctx context.Context, spec StartSpec) error {
	if p.opt.InPlace.Backups {
		if err := p.wal.beforeStart(); err != nil {
			return err
		}
	}
	if pid := RunningPostmaster(p.opt.DataDir); pid != 0 && !p.Running() {
		return p.attach(ctx, pid, spec)
	}
	var err error
	switch {
	case spec.Recovery:
		err = p.BeginExchange()
	case p.borrowedRole() == "":
		err = p.Prepare(ctx)
	}
	if err == nil {
		spec.GateClosed = false // a client that comes early gets the server's own answer
		err = p.Postgres.Start(ctx, spec)
	}
	if err == nil && !spec.Recovery {
		err = durable.Remove(p.stateFile(datadir.ExchangeFile))
	}
	if isRefused := strings.HasPrefix(sqlState(err), "28"); isRefused { // the role may have another name by now
		const remedy = "let a superuser in through the Unix socket in pg_hba.conf, or set POSTGRES_PASSWORD to its password; then restart the container"
		return errors.Join(fmt.Errorf("%w: %s", err, remedy), p.returnRole())
	}
	return err
}

// RunningPostmaster returns the PID of the postmaster that runs on a data directory in this container, or zero.
func RunningPostmaster(dataDir string) int {
	pid := datadir.PostmasterPID(dataDir)
	if process, found := procfs.NewReader().Stat(pid); pid > 1 && found && !process.Dead() && process.IsPostgres() {
		return pid
	}
	return 0
}

func (p InPlace) attach(ctx context.Context, pid int, spec StartSpec) error {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	options, err := adopted.Options(p.opt.DataDir)
	if err == nil {
		err = p.config.Attach(options)
	}
	if err != nil {
		return err
	}
	s := &server{child: proc.Watch(pid, "postgres"), unregistered: make(chan struct{}), dataDir: p.opt.DataDir, major: p.dataMajor(), began: time.Now(), tail: &logTail{}}
	p.supervisor.register(s, p.supervisor.kills.Load())
	go p.watchExit(s)
	if err := p.config.WriteFiles(pgconfig.StartSpec{Settings: spec.Settings}); err != nil {
		return err
	}
	if err := p.finishStart(ctx, s, false); err != nil {
		return err
	}
	return p.signalReload()
}

// Promote ends the recovery in which a server starts after an upgrade or a restore.
func (p InPlace) Promote(ctx context.Context, t cluster.Timeline, elected cluster.Position) (promote.Result, error) {
	result, err := p.Postgres.Promote(ctx, t, elected)
	if err != nil {
		return result, err
	}
	return result, durable.Remove(p.stateFile(datadir.ExchangeFile))
}

// ShutDown performs a fast shutdown, and waits for it as long as the plain server's container would. The user's own
// standbys get all WAL.
func (p InPlace) ShutDown(ctx context.Context) error {
	s := p.supervisor.requestStop()
	if s == nil {
		return nil
	}
	if err := s.child.Signal(syscall.SIGINT); err != nil {
		return err
	}
	select {
	case <-s.unregistered:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("stop postgres: %w", ctx.Err())
	}
}

// Observe also ends our sessions when somebody has begun a smart shutdown, which would wait for them.
func (p InPlace) Observe(ctx context.Context) (Status, error) {
	if pid := p.Pid(); pid != 0 && datadir.Stopping(p.opt.DataDir, pid) {
		closeSessions(p.sessions.takeAll())
		return Status{}, errors.New("observe postgres: it is shutting down")
	}
	return p.Postgres.Observe(ctx)
}

// EnsureSlots keeps the WAL that the backups lack, without a slot.
func (p InPlace) EnsureSlots(ctx context.Context, members []cluster.SlotTarget) ([]cluster.RetainedWAL, error) {
	i := slices.IndexFunc(members, func(t cluster.SlotTarget) bool { return t.Archive })
	if i < 0 {
		return nil, nil
	}
	out, err := p.queryPeriodic(ctx, forMonitoring, "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END")
	if err != nil {
		return nil, fmt.Errorf("keep wal for the backups: %w", err)
	}
	return nil, p.wal.advance(members[i].End, parseLSN(out[0][0][0]))
}

// MaintainLogicalSlots only lists them, for the checks before an upgrade or a restore.
func (p InPlace) MaintainLogicalSlots(ctx context.Context, _ LogicalSlotSpec) (out LogicalSlotStatus, err error) {
	have, err := p.listLogicalSlots(ctx, &out)
	out.Keep, out.End, _ = slots.ClassifyOnPrimary(have, p.major())
	return out, err
}

// EnsureRoles creates none.
func (InPlace) EnsureRoles(context.Context) (changed bool, err error) { return false, nil }

// KeysInData is zero, because the data has no password of the cluster.
func (InPlace) KeysInData(context.Context) (uint64, error) { return 0, nil }

// GuardLostSlots creates no placeholder, which would be a slot that stays.
func (InPlace) GuardLostSlots(context.Context, []string) error { return nil }

// GiveUpSlots has no record to change.
func (InPlace) GiveUpSlots(context.Context) error { return nil }

// BlockingSetting is empty, because no member has to follow this node.
func (InPlace) BlockingSetting() string { return "" }

// ReplicationBlocker is empty, likewise.
func (InPlace) ReplicationBlocker(context.Context, []cluster.SlotTarget) (string, error) {
	return "", nil
}
