// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
	"github.com/pgquorum/pgquorum/pgctl/server/pgconfig"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A start has these steps:
//
//  1. Refuse data that an interrupted rewind or clone has left, or that another postmaster may be using.
//  2. Remove stale files, generate the configuration, and set aside WAL of timelines that the cluster did not take.
//  3. Park the upstream file, from which WAL receivers take their address: it then names a socket that never answers. A
//     member streams only after its history has been compared with the primary's, which happens later.
//  4. Run the postmaster, and wait until our own login succeeds.
//
// If the configuration may have caused a failure, package pgconfig repeats the attempt with the last good one. A
// standby may need more WAL before it accepts any connection. Its start then fails with ErrNeedsWAL, unless it has won
// the election: that one counts as started but unopened, since the promotion will open it.

// StartSpec holds the parameters of Start.
type StartSpec struct {
	Recovery   bool     // with standby.signal
	Settings   Settings // of the managed file
	GateClosed bool     // only our roles may connect
	KeepWAL    bool     // recycle no WAL, because a rewind needs it
	Elected    bool     // it is promoted next, even if it accepts no connections before that
	// Timeline and History define which WAL this node may hold (PROTOCOL 5.5.f). Zero: not known.
	Timeline cluster.Timeline
	History  cluster.History

	following []guc.Setting // see Following
}

// Start writes all configuration files and starts Postgres. It returns once our role can connect; in recovery, that is
// when a consistent state is reached. If the error wraps an Exit, Postgres has exited, and Exits does not report that
// again. After any other error it may still be starting: the caller stops or kills it.
//
// A Start whose context is cancelled before a Kill begins starts nothing after that Kill. Otherwise a fence could not
// promise that no process is left.
func (p *Postgres) Start(ctx context.Context, spec StartSpec) error {
	kills := p.supervisor.kills.Load() // read before the context is checked: whoever kills cancels the context first
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	if err := p.awaitPreviousExit(ctx); err != nil {
		return fmt.Errorf("start postgres: %w", err)
	}
	if p.Running() {
		return errors.New("start postgres: it is already running")
	}
	if plan, err := p.dir.Plan(); err != nil || plan.Garbage {
		return errors.Join(err, fmt.Errorf("start postgres: %s holds an interrupted %s", p.opt.DataDir, plan.Kind))
	}
	if err := p.checkNoForeignPostmaster(); err != nil {
		return fmt.Errorf("start postgres: %w", err)
	}
	err := p.config.Start(ctx, spec.GateClosed, func(reload func(context.Context) error) (err error) {
		if s := p.supervisor.current(); s == nil {
			err = p.start(ctx, spec, kills)
		} else if err = reload(ctx); err == nil { // the last attempt has left it running, but refusing our login
			err = p.finishStart(ctx, s, spec.Elected)
		}
		if x, exited := errors.AsType[Exit](err); exited {
			return pgconfig.ExitError{Err: err, Killed: x.Status.Signal != 0, Tail: x.Tail, Reason: fatalLogLine(x.Tail)}
		}
		return err
	})
	if err != nil || !spec.Recovery {
		return err
	}
	// Without titles, the fence of a standby would terminate its startup process.
	if err := procfs.CheckTitles(p.Pid()); err != nil {
		return fmt.Errorf("start postgres as a standby: %w", err)
	}
	return nil
}

// start is one attempt. kills is the counter of the supervisor when Start was called.
func (p *Postgres) start(ctx context.Context, spec StartSpec, kills uint64) error {
	if err := p.prepareStart(spec); err != nil {
		return fmt.Errorf("start postgres: %w", err)
	}
	if p.supervisor.kills.Load() != kills {
		return fmt.Errorf("start postgres: %w", proc.ErrKilled)
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("start postgres: %w", err)
	}
	p.renewUnloggedID(spec.Recovery)
	s := &server{unregistered: make(chan struct{}), dataDir: p.opt.DataDir, major: p.dataMajor(), began: time.Now(), tail: &logTail{}, oomKills: oomKills()}
	child, err := p.spawnPostmaster(s)
	if err != nil {
		return fmt.Errorf("start postgres: %w", err)
	}
	s.child = child
	late := p.supervisor.register(s, kills)
	go p.watchExit(s)
	// A clone that lacked the disk space for all its WAL must not receive the rest faster than it replays it.
	go p.paceReceiver(s)
	if late { // Kill ran before this server was registered
		return fmt.Errorf("start postgres: %w", errors.Join(proc.ErrKilled, child.Kill()))
	}
	return p.finishStart(ctx, s, spec.Elected)
}

func (p *Postgres) finishStart(ctx context.Context, s *server, elected bool) error {
	if err := p.awaitReady(ctx, s, elected); err != nil {
		if _, ended := errors.AsType[Exit](err); ended {
			<-s.unregistered // so that Running is false when the caller gets this error
		}
		return fmt.Errorf("start postgres: %w", err)
	}
	if !p.supervisor.markStarted(s) {
		return fmt.Errorf("start postgres: %w", s.exit())
	}
	return nil
}

func (p *Postgres) prepareStart(spec StartSpec) error {
	port := p.config.ConfiguredPort(p.config.UserSettings())
	if variable := p.opt.ReservedPorts[port]; variable != "" {
		return pgconfig.Suspect(fmt.Errorf("its configuration has port = %d, which pgquorum uses itself: change that setting, or %s", port, variable))
	}
	// No other postmaster can use this directory, because we hold the lock of the volume. The PID in an old
	// file may belong to any process by now.
	stale := []string{p.dataFile("postmaster.pid"), p.dataFile("recovery.signal"), p.dataFile("promote"), p.dataFile(foreignWriteMarker)}
	if p.opt.InPlace == nil { // otherwise no foreign server is looked for, and the file keeps its mode
		stale = append(stale, p.dataFile(postmasterOpts))
	}
	if !spec.Recovery {
		stale = append(stale, p.dataFile("standby.signal"))
	}
	// The lock file of a socket holds a PID too. It stays in the container's own file system. When the
	// container starts again, Postgres could take another process with that PID for a running server.
	stale = append(stale, p.config.SocketFiles()...)
	if err := durable.Remove(stale...); err != nil {
		return err
	}
	if spec.Recovery {
		if err := p.prepareRecovery(spec.Elected); err != nil {
			return err
		}
	}
	if spec.Elected { // if no node has sound data, one whose WAL was reset is elected
		if err := wal.AllowRecovery(p.opt.DataDir); err != nil {
			return err
		}
	}
	if p.opt.InPlace == nil { // this link lets other nodes read our kits
		if err := kit.Publish(p.opt.StateDir, p.opt.DataDir); err != nil {
			p.opt.Log.Info("a new node with a newer image cannot fetch the binaries of this one", "reason", err.Error())
		}
	}
	if _, err := p.config.StripAutoConf(); err != nil {
		return err
	}
	if err := p.config.WriteFiles(pgconfig.StartSpec{Settings: spec.Settings, GateClosed: spec.GateClosed, KeepWAL: spec.KeepWAL, Extra: spec.following}); err != nil {
		return err
	}
	if err := p.Park(); err != nil {
		return err
	}
	if spec.Timeline != 0 {
		if _, err := p.MoveForeignWAL(spec.Timeline, spec.History); err != nil {
			return err
		}
		// An incomplete record at a fork could make a standby skip the next timeline's first segment.
		if _, err := p.TruncatePartialRecord(spec.Timeline, spec.History); err != nil {
			return err
		}
	}
	// Recovery stops looking for newer timelines at the first number without a history file. Stubs fill those gaps.
	return errors.Join(p.prepareTablespaces(spec.Recovery), p.dir.SetStubs())
}

// prepareRecovery precedes a start as a standby.
func (p *Postgres) prepareRecovery(isElected bool) error {
	if !fsinfo.HasEntry(p.dataFile("standby.signal")) {
		if err := p.writer.save(p.dataFile("standby.signal"), nil); err != nil {
			return err
		}
	}
	if err := p.stale.MarkReplayed(); err != nil {
		return err
	}
	if isElected {
		p.keepOwnUnlogged()
	}
	return nil
}

func (p *Postgres) spawnPostmaster(s *server) (*proc.Child, error) {
	path, of, err := p.findProgram("postgres")
	if err != nil {
		return nil, err
	}
	s.tail.cancelMessages = p.translations(of.Bin, waitCancelled)
	s.tail.pages = newPageComplaints(func(message string) []string { return p.translations(of.Bin, message) }, p.complaints)
	args, user := p.Args(), p.config.UserSettings()
	s.preload, s.clusterName = user["shared_preload_libraries"], procfs.SanitizeClusterName(user["cluster_name"])
	if s.clusterName != user["cluster_name"] {
		args = append(args, "-c", "cluster_name="+s.clusterName)
	}
	spec := proc.Spec{
		Path: path, Args: append(args, p.config.FileArgs()...), Env: of.Environ(p.env), Dir: "/",
		Stdout: p.opt.Stdout, Stderr: s.tail, Setpgid: true,
	}
	if of.Bin == p.opt.BinDir { // with a bare name, Postgres locates its files through PATH
		spec.Name = "postgres"
	}
	if p.opt.InPlace != nil { // neither the server nor its log depends on this process (PROTOCOL 27.6)
		spec.Stdout, spec.Stderr, spec.KeepAfterUs = os.Stdout, os.Stderr, true
		spec.Env = of.Environ(p.plainEnv())
	}
	filter := newLogFilter(p, of.Bin)
	s.tail.out = filter
	child, err := p.opt.Children.Start(spec)
	if err != nil {
		return nil, err
	}
	unregister := procfs.RegisterPostmaster(child.Pid(), spec.Args)
	go func() {
		<-child.Done()
		unregister()
		filter.Flush()
	}()
	return child, nil
}

// serverEnv is the environment of the postmaster. libpq in the WAL receiver obeys environment variables (PROTOCOL 1.8),
// and any superuser can read those of a backend, so many are left out.
func serverEnv(env []string, serviceFile string) []string {
	var out []string
	for _, kv := range env {
		if !strings.HasPrefix(kv, "POSTGRES_PASSWORD") && !strings.HasPrefix(kv, "PGQUORUM_") {
			out = append(out, kv)
		}
	}
	return upstream.Env(out, serviceFile)
}

func (p *Postgres) awaitReady(ctx context.Context, s *server, elected bool) error {
	wait := starvationDetector{next: time.Now().Add(time.Second)}
	var failing time.Time // since when logins fail without an answer from Postgres
	warn := sync.OnceFunc(func() { p.opt.Log.Warn("postgres is ready, but our login is blocked, perhaps by a lock") })
	return poll.Until(ctx, startPoll, func() (bool, error) {
		select {
		case <-s.child.Done():
			return false, s.exit()
		default:
		}
		if !s.ready() {
			if !wait.starved(s.child.Pid(), p.Parked()) {
				return false, nil
			}
			return s.finishUnopened(elected)
		}
		login, cancel := context.WithTimeout(ctx, p.loginTimeout())
		defer cancel()
		k, err := p.acquireSession(login, forUrgent) // opened now, because later there may be no time
		if err == nil {
			p.sessions.release(forUrgent, k)
			return true, nil
		}
		if ctx.Err() != nil {
			return false, err
		}
		if login.Err() != nil && (elected || wait.starved(s.child.Pid(), p.Parked())) { // starved takes two attempts, so template1 was tried too
			return s.finishUnopened(elected)
		}
		switch code := sqlState(err); {
		case code == "57P03" || code == codeTooManyConnections || code == codeDropped: // 57P03: Postgres is still starting
			failing = time.Time{}
		case code != "": // it will not go away by waiting
			return false, err
		case login.Err() != nil || errors.Is(err, errLoginsBlocked):
			warn()
		case failing.IsZero(): // Postgres may be exiting, and its exit explains more
			failing = time.Now()
		case time.Since(failing) > unreachableLimit:
			return false, err
		}
		return false, nil
	})
}

// ErrNeedsWAL means that a standby has replayed all its WAL and cannot accept connections without more: it is not
// consistent yet, or an open transaction has more than 64 subtransactions or locks a catalog that every login needs.
var ErrNeedsWAL = errors.New("postgres accepts no connections until it receives more WAL, or a transaction that was open on the primary ends")

// starvationDetector detects a starting standby that waits for WAL that cannot arrive: it has no upstream, or the
// upstream refuses one WAL receiver after another.
type starvationDetector struct {
	next, since time.Time // of the next look; since when a WAL receiver has waited at the parked upstream
	receiver    int       // the last one that was seen
	refused     int       // how many before it were seen only once
}

// starved reports whether that has lasted 5 s. Postgres starts a WAL receiver only when replay has run out of WAL, so
// the sign is a receiver that waits while the upstream is parked, or else a different receiver at each look.
func (w *starvationDetector) starved(postmaster int, parked bool) bool {
	const most, every = 5 * time.Second, 500 * time.Millisecond // scanning /proc is slow
	now := time.Now()
	if now.Before(w.next) {
		return false
	}
	w.next = now.Add(every)
	receivers, err := procfs.OfKind(postmaster, procfs.KindReceiver)
	if err != nil || len(receivers) == 0 {
		w.since = time.Time{}
		return false
	}
	if !parked {
		w.refused++
		if receivers[0].PID == w.receiver {
			w.refused = 0
		}
		w.since, w.receiver = time.Time{}, receivers[0].PID
		return w.refused >= int(most/every)
	}
	if w.since.IsZero() {
		w.since = now
	}
	return now.Sub(w.since) >= most
}

// finishUnopened ends the start of a standby that accepts connections only after more WAL or a promotion.
func (s *server) finishUnopened(elected bool) (done bool, err error) {
	if !elected {
		return false, ErrNeedsWAL
	}
	s.unopened.Store(true)
	return true, nil
}

// isUnopened reports whether this server was elected, and accepts no connections before its promotion.
func (p *Postgres) isUnopened() bool {
	s := p.supervisor.current()
	return s != nil && s.unopened.Load() && !s.ready()
}
