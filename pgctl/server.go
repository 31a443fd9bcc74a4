// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/datadir"
	"github.com/pgquorum/pgquorum/pgctl/kit"
	"github.com/pgquorum/pgquorum/pgctl/proc"
	"github.com/pgquorum/pgquorum/pgctl/procfs"
	"github.com/pgquorum/pgquorum/pgctl/versions"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Limits for starting and stopping Postgres.
const (
	startPoll = 2 * time.Millisecond
	stopPoll  = 2 * time.Millisecond

	sendersPoll  = 10 * time.Millisecond // how often Stop looks for WAL senders to end
	leftoverWait = 5 * time.Second       // how long Start waits for an earlier server that is still stopping

	unreachableLimit = 3 * time.Second // how long Start tries to reach a server that says it is ready
)

// StartSpec says how Postgres is to be started.
type StartSpec struct {
	Recovery   bool     // with standby.signal
	Settings   Settings // of the managed file
	GateClosed bool     // only our roles may connect
	KeepWAL    bool     // recycle no WAL, because a rewind needs it
	Elected    bool     // it is promoted next, even if Postgres lets nobody in before that
	// Timeline and History say which WAL this node may hold (PROTOCOL 5.5.f). Zero: not known.
	Timeline cluster.Timeline
	History  cluster.History
}

// StopSpec says how Postgres is to be stopped.
type StopSpec struct {
	KeepSlots []string      // the slots whose WAL senders still send the shutdown record; see Stop
	Patience  time.Duration // how long sessions may take to end by themselves
	Timeout   time.Duration // after this every process is killed; default 2 s
}

// Stopped is the result of a stop.
type Stopped struct {
	Clean       bool             // the control file says "shut down", and nothing was killed
	ShutdownEnd cluster.LSN      // end of the shutdown record, when clean and on a primary
	Timeline    cluster.Timeline // of that record
}

// Exit describes how Postgres ended when nobody had asked it to.
type Exit struct {
	Status proc.Exit
	Tail   []string // the last lines it wrote to stderr

	MayRefuse   bool // it had loaded the extension that does so: see ReplicasRefused
	OutOfMemory bool // the kernel's OOM killer ended one of its processes
}

// ReplicasRefused reports that an extension refuses to replay a record on any standby (PROTOCOL 8.6). Any client can get these words into the log.
func (e Exit) ReplicasRefused() bool {
	return e.MayRefuse && slices.ContainsFunc(e.Tail, func(l string) bool { return strings.Contains(l, versions.Refusal) })
}

// server is one life of a postmaster.
type server struct {
	child    *proc.Child
	dataDir  string
	name     string // its cluster_name, which only a start changes
	preload  string // its shared_preload_libraries
	tail     *tail
	oomKills int           // in the container, before its start
	watched  chan struct{} // closed after it has ended and Postgres.server is nil again
	// Guarded by Postgres.mu. asked: somebody asked it to end. started: Start has returned without an error.
	asked, started bool
	stopping       time.Time   // since when it is seen to shut down; guarded likewise
	unopened       atomic.Bool // it was elected, and let nobody in when its start was done

	mu   sync.Mutex
	dir  string
	port int

	givenUp sync.Map // of each database, how many of our logins still wait: see login
}

// countGivenUp adds to the number of logins to a database that we have given up, and returns it.
func (s *server) countGivenUp(db string, add int32) int32 {
	n, _ := s.givenUp.LoadOrStore(db, new(atomic.Int32))
	return n.(*atomic.Int32).Add(add)
}

// Exits delivers each end of Postgres that nobody had asked for.
func (p *Postgres) Exits() <-chan Exit { return p.exits }

// Running reports whether our postmaster is alive.
func (p *Postgres) Running() bool { return p.Pid() != 0 }

// Pid is the process id of the postmaster; 0 when there is none.
func (p *Postgres) Pid() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server == nil {
		return 0
	}
	return p.server.child.Pid()
}

// Start writes all configuration files and starts Postgres. It returns once our role can connect; in recovery that is
// when the data are consistent. When the error holds an Exit, Postgres has ended, and Exits does not report that
// again. After any other error it may still be starting: the caller stops or kills it.
//
// When the context of a Start ends before a Kill begins, that Start starts nothing after the Kill. Otherwise "nothing
// is left" would not stay true after a kill.
func (p *Postgres) Start(ctx context.Context, spec StartSpec) error {
	kills := p.kills.Load() // read before the context is checked: whoever kills cancels the context first
	p.work.Lock()
	defer p.work.Unlock()
	if err := p.leftover(ctx); err != nil {
		return fmt.Errorf("start postgres: %w", err)
	}
	if p.Running() {
		return errors.New("start postgres: it runs already")
	}
	if plan, err := p.dir.Plan(); err != nil || plan.Garbage {
		return errors.Join(err, fmt.Errorf("start postgres: %s holds an interrupted %s", p.opt.DataDir, plan.Kind))
	}
	if err := p.alone(); err != nil {
		return fmt.Errorf("start postgres: %w", err)
	}
	if err := p.prepareStart(spec); err != nil {
		return fmt.Errorf("start postgres: %w", err)
	}
	if p.kills.Load() != kills {
		return fmt.Errorf("start postgres: %w", proc.ErrKilled)
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("start postgres: %w", err)
	}
	s := &server{watched: make(chan struct{}), dataDir: p.opt.DataDir, tail: &tail{out: p.opt.Stderr}, oomKills: oomKills()}
	child, err := p.postmaster(s)
	if err != nil {
		return fmt.Errorf("start postgres: %w", err)
	}
	s.child = child
	p.mu.Lock()
	p.server = s
	s.asked = p.kills.Load() != kills
	late := s.asked
	p.mu.Unlock()
	go p.watch(s)
	if late { // Kill ran before this server was registered
		return fmt.Errorf("start postgres: %w", errors.Join(proc.ErrKilled, child.Kill()))
	}
	if err := p.awaitReady(ctx, s, spec.Elected); err != nil {
		if x, ended := errors.AsType[Exit](err); ended {
			p.rules.suspect(p.userFileBy("pg_hba.conf", p.userSettings), p.badRules(), x.Tail)
			<-s.watched // so that Running is false when the caller gets this error
		}
		return fmt.Errorf("start postgres: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server != s {
		return fmt.Errorf("start postgres: %w", s.exit())
	}
	s.started = true
	return nil
}

// Args are the user's arguments of the server, with the limits that the data need (PROTOCOL 12.3).
func (p *Postgres) Args() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	args := slices.Clone(p.args.Keep)
	for _, r := range p.raised {
		args = append(args, "-c", r.Name+"="+r.Value)
	}
	return args
}

func (p *Postgres) postmaster(s *server) (*proc.Child, error) {
	path, of, err := p.program("postgres")
	if err != nil {
		return nil, err
	}
	s.tail.cancels = p.cancelWords(of.Bin)
	args, user := p.Args(), p.userSettings()
	if s.preload, s.name = user["shared_preload_libraries"], procfs.PlainName(user["cluster_name"]); s.name != user["cluster_name"] {
		args = append(args, "-c", "cluster_name="+s.name)
	}
	spec := proc.Spec{
		Path: path, Args: append(args, p.fileArgs()...), Env: of.In(p.env), Dir: "/",
		Stdout: p.opt.Stdout, Stderr: s.tail, Setpgid: true,
	}
	if of.Bin == p.opt.BinDir { // by a name without a path Postgres looks for its files beside the one in PATH
		spec.Name = "postgres"
	}
	return p.opt.Children.Start(spec)
}

// exit says how the server ended. Call it after the end only.
func (s *server) exit() Exit {
	e := Exit{Status: s.child.Exit(), Tail: s.tail.lines(), MayRefuse: versions.MayRefuse(s.preload)}
	e.OutOfMemory = oomKills() > s.oomKills && e.killedForMemory()
	return e
}

func (p *Postgres) prepareStart(spec StartSpec) error {
	// No other postmaster can use this directory, because we hold the lock of the volume. The process id in an old
	// file may belong to any process by now.
	stale := []string{p.dataFile("postmaster.pid"), p.dataFile("recovery.signal"), p.dataFile("promote"), p.dataFile(usurpedNote), p.dataFile(startNote)}
	if !spec.Recovery {
		stale = append(stale, p.dataFile("standby.signal"))
	}
	// The lock file of a socket holds a process id too. It stays in the container's own file system. When the
	// container starts again, Postgres could take another process with that id for a running server.
	stale = append(stale, p.socketFiles()...)
	if err := durable.Remove(stale...); err != nil {
		return err
	}
	if spec.Recovery && !exists(p.dataFile("standby.signal")) {
		if err := p.save(p.dataFile("standby.signal"), nil); err != nil {
			return err
		}
	}
	if err := kit.Show(p.opt.StateDir, p.opt.DataDir); err != nil {
		p.opt.Log.Info("a new node with a newer image cannot get the programs of this one", "reason", err.Error())
	}
	if _, err := p.stripAutoFile(); err != nil {
		return err
	}
	if err := p.writeAll(spec); err != nil {
		return err
	}
	if err := p.Park(); err != nil {
		return err
	}
	if spec.Timeline != 0 {
		if _, err := p.MoveForeign(spec.Timeline, spec.History); err != nil {
			return err
		}
		if _, err := p.CutHalfRecord(spec.Timeline, spec.History); err != nil {
			return err
		}
	}
	return errors.Join(p.fitTablespaces(spec.Recovery), p.dir.SetStubs())
}

func (p *Postgres) awaitReady(ctx context.Context, s *server, elected bool) error {
	wait := starved{next: time.Now().Add(time.Second)}
	var failing time.Time // since when logins fail without an answer from Postgres
	warn := sync.OnceFunc(func() { p.opt.Log.Warn("postgres is ready, but our login waits, perhaps for a lock") })
	return poll(ctx, startPoll, func() (bool, error) {
		select {
		case <-s.child.Done():
			return false, s.exit()
		default:
		}
		if !s.ready() {
			if !wait.yet(s.child.Pid(), p.Parked()) {
				return false, nil
			}
			return s.letsNobodyIn(elected)
		}
		login, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		k, err := p.keep(login, forActing) // opened now, because later there may be no time
		if err == nil {
			p.leave(forActing, k)
			return true, nil
		}
		if ctx.Err() != nil {
			return false, err
		}
		if login.Err() != nil && (elected || wait.yet(s.child.Pid(), p.Parked())) { // yet: the second time, so in template1 too: see connect
			return s.letsNobodyIn(elected)
		}
		switch code := sqlState(err); {
		case code == "57P03" || code == codeFull || code == codeDropped: // 57P03: Postgres is still starting
			failing = time.Time{}
		case code != "": // it will not go away by waiting
			return false, err
		case login.Err() != nil || errors.Is(err, errLoginsWait):
			warn()
		case failing.IsZero(): // Postgres may be ending, and its exit says more
			failing = time.Now()
		case time.Since(failing) > unreachableLimit:
			return false, err
		}
		return false, nil
	})
}

func (p *Postgres) watch(s *server) {
	// We do not wait for Done: the backends of a crashed postmaster keep its output open, and a failover must not wait
	// for them.
	<-s.child.Ended()
	p.mu.Lock()
	quiet, kept := s.asked || !s.started, p.kept
	if p.server == s {
		p.server, p.kept = nil, [keptCount]*session{}
	}
	p.mu.Unlock()
	close(s.watched)
	if !quiet {
		select {
		case p.exits <- s.exit():
		default:
			p.opt.Log.Error("exit of postgres lost: nobody reads exits", "pid", s.child.Pid())
		}
	}
	closeKept(kept)
}

// ready reports whether the postmaster accepts connections, and notes where its socket is.
func (s *server) ready() bool {
	dir, port, ready := datadir.Postmaster(s.dataDir, s.child.Pid())
	if !ready {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dir, s.port = dir, port
	return true
}

func (s *server) address() (dir string, port int, err error) {
	s.mu.Lock()
	dir, port = s.dir, s.port
	s.mu.Unlock()
	if port == 0 && s.ready() {
		return s.address()
	}
	if port == 0 {
		return "", 0, fmt.Errorf("connect to postgres: it is still starting")
	}
	if dir == "" {
		return "", 0, errors.New("connect to postgres: unix_socket_directories is empty, but pgquorum needs a socket")
	}
	return dir, port, nil
}

// Stop stops Postgres. If that takes too long, every process is killed and Clean is false.
//
// With KeepSlots, Stop returns as soon as the control file says "shut down" and the WAL senders of those slots have
// ended, which happens once their standbys have received the shutdown record. No commit can come after that record,
// because all sessions have ended before it. The postmaster itself may still be ending then, and counts as running
// until it is gone.
func (p *Postgres) Stop(ctx context.Context, spec StopSpec) (Stopped, error) {
	p.work.Lock()
	defer p.work.Unlock()
	if spec.Timeout == 0 {
		spec.Timeout = 2 * time.Second
	}
	p.mu.Lock()
	s := p.server
	if s != nil {
		s.asked = true
	}
	p.mu.Unlock()
	if s == nil {
		return p.stoppedState(true)
	}
	if spec.Patience > 0 {
		if err := p.await(ctx, s, spec.Patience); err != nil {
			return Stopped{}, fmt.Errorf("stop postgres: %w", err)
		}
		ctx = context.WithoutCancel(ctx)
	}
	var keep []int
	for _, slot := range spec.KeepSlots {
		keep = append(keep, p.senderOf(ctx, slot))
	}
	if err := s.child.Signal(syscall.SIGINT); err != nil {
		return Stopped{}, fmt.Errorf("stop postgres: %w", err)
	}
	limit, cancel := context.WithTimeout(ctx, spec.Timeout)
	defer cancel()
	processes := procfs.NewReader()
	var looked time.Time
	err := poll(limit, stopPoll, func() (bool, error) {
		select {
		case <-s.child.Ended():
			return true, nil
		default:
		}
		if len(keep) > 0 && p.handedOver(keep) {
			return true, nil
		}
		if time.Since(looked) < sendersPoll {
			return false, nil
		}
		// A standby that does not answer would delay the stop by wal_sender_timeout.
		err := endSenders(processes, s.child.Pid(), keep)
		looked = time.Now()
		return false, err
	})
	if err != nil {
		if kerr := p.Kill(); kerr != nil {
			return Stopped{}, fmt.Errorf("stop postgres: %w", kerr)
		}
		if gerr := p.Gone(ctx); gerr != nil {
			return Stopped{}, fmt.Errorf("stop postgres: %w", gerr)
		}
		return p.stoppedState(false)
	}
	return p.stoppedState(true)
}

// handedOver reports that the last record is written and that the WAL senders which had to send it have ended.
func (p *Postgres) handedOver(senders []int) bool {
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil || c.State != wal.StateShutDown {
		return false
	}
	return !slices.ContainsFunc(senders, func(pid int) bool { return pid != 0 && syscall.Kill(pid, 0) != syscall.ESRCH })
}

// leftover waits for the end of an earlier server that was asked to stop and is still stopping.
func (p *Postgres) leftover(ctx context.Context) error {
	p.mu.Lock()
	s := p.server
	asked := s != nil && s.asked
	p.mu.Unlock()
	if !asked {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, leftoverWait)
	defer cancel()
	select {
	case <-s.watched:
		return nil
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("the server that was stopped before has not ended: %w", ctx.Err()), p.Kill())
	}
}

// await starts a smart shutdown: Postgres lets nobody in any more and waits until all sessions have ended by
// themselves. Our own sessions are closed first, because Postgres would wait for them too.
func (p *Postgres) await(ctx context.Context, s *server, patience time.Duration) error {
	if err := s.child.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	p.mu.Lock()
	kept := p.kept
	p.kept = [keptCount]*session{}
	p.mu.Unlock()
	closeKept(kept)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	select {
	case <-s.child.Done():
	case <-ctx.Done():
	}
	return nil
}

// endSenders ends every WAL sender of the postmaster except some. It finds them by their process titles, because no
// session can be opened during a shutdown.
func endSenders(r *procfs.Reader, postmaster int, keep []int) error {
	children, err := r.Children(postmaster)
	if err != nil {
		return fmt.Errorf("end wal senders: %w", err)
	}
	for _, c := range children {
		if !slices.Contains(keep, c.PID) && !c.Dead() && procfs.Classify(c.Title) == procfs.KindSender {
			_ = r.Signal(c, syscall.SIGTERM)
		}
	}
	return nil
}

// Kill kills every process of Postgres. It does not wait for their end: see Gone.
func (p *Postgres) Kill() error {
	p.kills.Add(1)
	p.mu.Lock()
	if p.server != nil {
		p.server.asked = true
	}
	p.mu.Unlock()
	return p.opt.Children.KillAll()
}

// Gone returns when no process of Postgres is left.
func (p *Postgres) Gone(ctx context.Context) error {
	p.mu.Lock()
	s := p.server
	p.mu.Unlock()
	if err := p.opt.Children.Gone(ctx); err != nil {
		return err
	}
	if s == nil {
		return nil
	}
	if _, err := s.child.Wait(ctx); err != nil {
		return err
	}
	return poll(ctx, time.Millisecond, func() (bool, error) { // until watch has noticed it too
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.server != s, nil
	})
}
