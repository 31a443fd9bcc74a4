// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
)

// An exit of Postgres that nobody has asked for can cause a failover, so it must be told apart from one that Stop or
// Kill has caused, or that a failing Start reports itself. Those run in different goroutines. The supervisor is where
// they meet: it has the present run of the postmaster, and under one lock whether that has started and is meant to
// stop.

// Limits for starting and stopping Postgres.
const (
	startPoll = 2 * time.Millisecond
	stopPoll  = 2 * time.Millisecond

	sendersPoll      = 10 * time.Millisecond // how often Stop polls for WAL senders to terminate
	previousExitWait = 5 * time.Second       // how long Start waits for an earlier server that is still stopping

	unreachableLimit = 3 * time.Second // how long Start tries to reach a server that reports ready
)

// supervisor tracks the postmaster that is running, and whether its exit is expected.
type supervisor struct {
	exits chan Exit
	kills atomic.Uint64 // counts calls of Kill, so that a Start that began earlier starts nothing after it

	exiting []procfs.Process // what an idleStop has killed; guarded by Postgres.lifecycleMu

	mu     sync.Mutex // also guards stopRequested and started of every server
	server *server    // nil: not running
}

// current returns the running server, or nil.
func (v *supervisor) current() *server {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.server
}

// state returns the running server, whether its Start has succeeded, and whether a stop was requested.
func (v *supervisor) state() (s *server, started, stopRequested bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.server == nil {
		return nil, false, false
	}
	return v.server, v.server.started, v.server.stopRequested
}

// register makes s the running server. It reports whether Kill was called since the counter had the value kills.
func (v *supervisor) register(s *server, kills uint64) (killed bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.server = s
	s.stopRequested = v.kills.Load() != kills
	return s.stopRequested
}

// markStarted records that Start has succeeded. It returns false if s has exited meanwhile.
func (v *supervisor) markStarted(s *server) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.server != s {
		return false
	}
	s.started = true
	return true
}

// requestStop marks the exit of the running server as expected, and returns that server, or nil.
func (v *supervisor) requestStop() *server {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.server != nil {
		v.server.stopRequested = true
	}
	return v.server
}

// unregister forgets a server that has exited, and reports whether a caller of Start, Stop or Kill knows of that exit.
// detach runs under the lock, so that nobody sees the server gone and its sessions still in the pool.
func (v *supervisor) unregister(s *server, detach func()) (expected bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.server == s {
		v.server = nil
		detach()
	}
	return s.stopRequested || !s.started
}

// whileServing calls f under the lock, provided that s still runs and no stop was requested.
func (v *supervisor) whileServing(s *server, f func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.server == s && !s.stopRequested {
		f()
	}
}

// server is one run of the postmaster.
type server struct {
	child        *proc.Child
	dataDir      string
	major        int // of its data, which cannot change while it runs
	began        time.Time
	clusterName  string // its cluster_name, which only a start changes
	preload      string // its shared_preload_libraries
	tail         *logTail
	oomKills     int           // the container's OOM kill count before its start
	unregistered chan struct{} // closed once it has exited and the supervisor has forgotten it
	unopened     atomic.Bool   // it was elected, and accepted no connections yet when Start returned

	ownXIDs ownXIDs

	stoppingSince atomic.Pointer[time.Time] // when a shutdown was first seen

	// Guarded by supervisor.mu.
	stopRequested bool // its exit is expected
	started       bool // Start has returned without an error

	mu   sync.Mutex
	dir  string // of its Unix socket; both are from postmaster.pid, once it is ready
	port int

	abandoned sync.Map // per database, how many abandoned logins are still blocked: see login
}

// countAbandoned adds to the number of abandoned logins to a database, and returns it.
func (s *server) countAbandoned(db string, add int32) int32 {
	n, _ := s.abandoned.LoadOrStore(db, new(atomic.Int32))
	return n.(*atomic.Int32).Add(add)
}

// ready reports whether the postmaster accepts connections, and records where its socket is.
func (s *server) ready() bool {
	dir, port, ready := datadir.PostmasterReady(s.dataDir, s.child.Pid())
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

// Running reports whether our postmaster is alive.
func (p *Postgres) Running() bool { return p.Pid() != 0 }

// Pid is the PID of the postmaster, or 0.
func (p *Postgres) Pid() int {
	s := p.supervisor.current()
	if s == nil {
		return 0
	}
	return s.child.Pid()
}

// Port is the port in postmaster.pid. It is 0 if Postgres is not running or has only begun to start.
func (p *Postgres) Port() int {
	s := p.supervisor.current()
	if s == nil {
		return 0
	}
	_, port, err := s.address()
	if err != nil {
		return 0
	}
	return port
}

// Local returns how other local programs connect to this server. It is zero if Postgres is not running or has only
// begun to start.
func (p *Postgres) Local() basebackup.Server {
	s := p.supervisor.current()
	if s == nil {
		return basebackup.Server{}
	}
	dir, port, err := s.address()
	if err != nil {
		return basebackup.Server{}
	}
	return basebackup.Server{Dir: dir, Port: port, Role: p.ownRole(), Password: string(p.localPassword())}
}

func (p *Postgres) watchExit(s *server) {
	// We do not wait for Done: the backends of a crashed postmaster keep its output open, and a failover must not wait
	// for them.
	<-s.child.Ended()
	var pooled [poolSize]*session
	expected := p.supervisor.unregister(s, func() { pooled = p.sessions.takeAll() })
	close(s.unregistered)
	if !expected {
		select {
		case p.supervisor.exits <- s.exit():
		default:
			p.opt.Log.Error("dropped an exit event of postgres: the queue is full", "pid", s.child.Pid())
		}
	}
	closeSessions(pooled)
}

func (p *Postgres) signalReload() error {
	s := p.supervisor.current()
	if s == nil {
		return nil
	}
	return s.child.Signal(syscall.SIGHUP)
}
