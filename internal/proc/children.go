// SPDX-License-Identifier: Apache-2.0

package proc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// PID 1 of a container inherits every orphan and must reap it, but a wait for any child would also take the exit status
// of those that this program has started itself. So all processes are started here. Each is registered under the same
// mutex as its fork, and has a goroutine that waits for it. The reaper (reaper.go) takes only unregistered ones.
//
// A node that may no longer be the primary kills or suspends all its processes (kill.go, suspend.go). That takes no
// lock, so a fork checks afterwards whether it has overlapped with either.

// ErrKilled is returned by Start when KillAll ran at the same time. The new process was killed too.
var ErrKilled = errors.New("proc: everything was killed meanwhile")

// ErrClosed is returned by Start after Close.
var ErrClosed = errors.New("proc: closed")

// Intervals and timeouts.
const (
	defaultTick      = 10 * time.Second       // SIGCHLDs may coalesce, so the reaper also polls
	outputDelay      = 500 * time.Millisecond // how long a dead child's descendants may keep its output pipe open
	exitPollInterval = 2 * time.Millisecond
)

// Spec describes a process to start. Only Path is required.
type Spec struct {
	Path string   // looked up in PATH of Env when it has no slash
	Args []string // without the program's name
	Name string   // argv[0]; default Path
	Env  []string // the whole environment; nil means none
	Dir  string   // default: ours

	// Stdin, Stdout and Stderr are given to the child as they are if they are files; for any other reader or writer
	// there is a pipe. Nil is /dev/null.
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	ExtraFiles     []*os.File // descriptors 3, 4, ...

	// ToLog: the outputs of Options take the place of Stdout and Stderr, if there are any. Processes that the child leaves
	// behind can go on writing there.
	ToLog bool

	Credential *syscall.Credential // nil: ours
	Setsid     bool                // a session of its own
	Setpgid    bool                // a process group of its own
	Foreground bool                // with Setpgid: the new group becomes the terminal's foreground group; Stdin must be the terminal

	// KeepAfterUs: the child outlives this process. Otherwise it gets Scope.deathSignal, unless it changes its user.
	KeepAfterUs bool

	// Aside: Gone ignores this child. KillAll may still kill it, and it may be restarted while Gone
	// waits for others.
	Aside bool

	// Urgent: Options.Nice does not apply.
	Urgent bool
}

// Options for New.
type Options struct {
	Logger *slog.Logger  // default: silent
	Tick   time.Duration // how often to poll for orphans, default 10 s
	// NoOrphans: another process reaps them. For a program that execs Postgres, which takes an orphan's exit for a
	// backend crash.
	NoOrphans bool
	// Nice is added to the nice value of children, if the kernel allows it.
	Nice int
	// Stdout and Stderr are for the children with Spec.ToLog. They must be safe for concurrent use.
	Stdout, Stderr io.Writer
}

// Children starts all processes of this program, and reaps them and every orphan that it inherits. A program has one.
type Children struct {
	opt     Options
	scope   Scope
	gen     atomic.Uint64 // counts calls of KillAll
	started atomic.Uint64
	reaped  atomic.Uint64

	suspended atomic.Bool // see SuspendAll
	killing   atomic.Bool // from KillAll until Gone finds no process left

	ordinary, urgent spawner // the threads that fork, with and without Options.Nice

	wake chan struct{} // reap orphans now
	stop chan struct{}
	done chan struct{}
	once sync.Once

	mu     sync.Mutex     // {fork, register} and {find orphans, reap them} exclude each other
	own    map[int]*Child // by PID: started here, and not reaped yet
	aside  map[int]bool   // of own
	closed bool
}

// New makes this process a subreaper, and starts reaping orphans.
func New(opt Options) (*Children, error) {
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	if opt.Tick <= 0 {
		opt.Tick = defaultTick
	}
	// If another init (tini, a pause container) is our parent, orphans would go to it instead of us.
	if !opt.NoOrphans {
		if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
			return nil, fmt.Errorf("become child subreaper: %w", err)
		}
	}
	// The os package forks a probe of its own at its first use; it must not see us reap it.
	if p, err := os.FindProcess(os.Getpid()); err == nil {
		_ = p.Release()
	}
	c := &Children{
		opt: opt, scope: FindScope(),
		ordinary: newSpawner(opt.Nice), wake: make(chan struct{}, 1),
		stop: make(chan struct{}), done: make(chan struct{}),
		own: make(map[int]*Child), aside: map[int]bool{},
	}
	c.urgent = c.ordinary
	if opt.Nice != 0 {
		c.urgent = newSpawner(0)
	}
	go c.reaper()
	return c, nil
}

// Close stops the reaper. Running children keep running, and Wait still works. Start fails from now on.
func (c *Children) Close() {
	c.once.Do(func() {
		c.mu.Lock()
		c.closed = true
		c.mu.Unlock()
		close(c.stop)
	})
	<-c.done
}

// Run runs a program and waits for it. An unsuccessful exit is an error.
func (c *Children) Run(ctx context.Context, spec Spec) error {
	child, err := c.Start(spec)
	if err != nil {
		return err
	}
	exit, err := child.Finish(ctx)
	if err == nil && !exit.OK() {
		err = errors.New(exit.String())
	}
	return err
}

// Start starts a process and registers it. The exit status is delivered once, by Child.Done and Child.Exit.
func (c *Children) Start(spec Spec) (*Child, error) {
	name := filepath.Base(spec.Path)
	path, err := Lookup(spec.Path, spec.Env)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	if spec.ToLog && c.opt.Stderr != nil {
		spec.Stdout, spec.Stderr = c.opt.Stdout, c.opt.Stderr
	}
	pipes, err := openPipes(spec)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	child, err := c.fork(path, name, spec, pipes)
	pipes.closeChildEnds()
	if err != nil {
		pipes.abort()
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	pipes.run()
	go c.wait(child, pipes)
	return child, nil
}

func (c *Children) fork(path, name string, spec Spec, pipes *pipes) (child *Child, err error) {
	argv := append([]string{spec.Path}, spec.Args...)
	if spec.Name != "" {
		argv[0] = spec.Name
	}
	attr := &os.ProcAttr{
		Dir: spec.Dir, Env: spec.Env, Files: append(pipes.childFiles[:], spec.ExtraFiles...),
		Sys: &syscall.SysProcAttr{
			Credential: spec.Credential, Setsid: spec.Setsid, Setpgid: spec.Setpgid, Foreground: spec.Foreground,
		},
	}
	if attr.Env == nil {
		attr.Env = []string{} // nil would mean ours
	}
	if !spec.KeepAfterUs {
		attr.Sys.Pdeathsig = c.scope.deathSignal()
	}
	gen := c.gen.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	var p *os.Process
	thread := c.ordinary
	if spec.Urgent {
		thread = c.urgent
	}
	thread.run(func() { p, err = os.StartProcess(path, argv, attr) })
	if err != nil {
		return nil, err
	}
	child = &Child{pid: p.Pid, name: name, process: p, group: spec.Setpgid || spec.Setsid, ended: make(chan struct{}), done: make(chan struct{})}
	c.own[p.Pid] = child
	if spec.Aside {
		c.aside[p.Pid] = true
	} else {
		c.suspendNew(p)
	}
	c.started.Add(1)
	if c.gen.Load() != gen { // a KillAll may have come just before the fork, and missed this process
		_ = p.Kill()
		go c.wait(child, nil)
		return nil, ErrKilled
	}
	return child, nil
}

// wait delivers a child's exit status. It first waits with WNOWAIT and then reaps under the child's lock, so that no
// signal can go to a PID that has been reaped and perhaps reused.
func (c *Children) wait(child *Child, pipes *pipes) {
	for {
		err := unix.Waitid(unix.P_PID, child.pid, nil, unix.WEXITED|unix.WNOWAIT, nil)
		if !errors.Is(err, syscall.EINTR) {
			break
		}
	}
	child.mu.Lock()
	state, err := child.process.Wait()
	child.reaped = true
	child.mu.Unlock()

	c.mu.Lock()
	delete(c.own, child.pid)
	delete(c.aside, child.pid)
	c.mu.Unlock()
	c.wakeReaper() // an orphan with the same PID may have died meanwhile

	child.exit = newExit(state, err)
	close(child.ended)
	if pipes != nil {
		pipes.drain(outputDelay)
	}
	close(child.done)
}

// Running lists the pids of the living processes that we started.
func (c *Children) Running() []int {
	c.mu.Lock()
	defer c.mu.Unlock()
	pids := make([]int, 0, len(c.own))
	for pid := range c.own {
		pids = append(pids, pid)
	}
	return pids
}
