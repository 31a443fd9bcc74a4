// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"io"
	"os"
	"runtime/pprof"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/entrypoint/signals"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/procfs"
)

// Docker stops a container by a signal to PID 1, which is this program and not Postgres. A standalone server gets the
// signals passed on, as if it were PID 1 itself (signalRelay). In a cluster they become requests to the node, which may
// have to hand the primary's role over before it stops (clusterSignals).

// pendingStop returns a stop signal that arrived before anything was started, or 0.
func pendingStop() syscall.Signal {
	signals := signals.Release()
	for {
		select {
		case sig := <-signals:
			if proc.IsStop(sig) {
				return sig.(syscall.Signal)
			}
		default:
			return 0
		}
	}
}

// untilStop runs f, and cancels its context when a signal asks the container to stop. Other signals are dropped: no
// process that could want them runs yet.
func untilStop(
	ctx context.Context, signals <-chan os.Signal, f func(context.Context) error,
) (stopped syscall.Signal, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- f(ctx) }()
	for {
		select {
		case err := <-done:
			return stopped, err
		case sig := <-signals:
			if proc.IsStop(sig) && stopped == 0 {
				stopped = sig.(syscall.Signal)
				cancel()
			}
		}
	}
}

// signalRelay forwards signals to the child of a standalone server, and returns its exit code.
type signalRelay struct {
	child        *proc.Child
	warn         func(string, ...any)
	ownsTerminal bool
	cleansUp     bool // our own entrypoint deletes an unfinished database

	stopped syscall.Signal // the first stop signal that came while no server ran yet
}

func (r *signalRelay) loop(signals <-chan os.Signal) int {
	for {
		select {
		case sig := <-signals:
			r.handle(sig.(syscall.Signal))
		case <-r.child.Done():
			return r.finish(signals)
		}
	}
}

func (r *signalRelay) handle(sig syscall.Signal) {
	server := r.serverRuns()
	switch sig {
	case syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT:
		if server {
			r.warnOnError(r.child.Signal(sig))
			return
		}
		// As PID 1 the image's entrypoint, a shell, would ignore these signals: a stop during the first start would
		// take the whole grace period and end in SIGKILL. As our child it exits at once.
		first := r.stopped == 0
		if first {
			r.stopped = sig
			r.warnOnError(r.child.SignalGroup(syscall.SIGTERM))
			return
		}
		r.warnOnError(r.child.SignalGroup(syscall.SIGKILL))
	case syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2:
		if server { // a shell would die of them
			r.warnOnError(r.child.Signal(sig))
		}
	case syscall.SIGWINCH, syscall.SIGCONT:
		if r.ownsTerminal {
			_ = r.child.Signal(sig)
		}
	}
}

// warnOnError warns when a signal could not be sent: a server that misses a stop signal is killed after the grace
// period.
func (r *signalRelay) warnOnError(err error) {
	if err != nil {
		r.warn("warning: %v", err)
	}
}

// serverRuns reports whether the child, at first the image's entrypoint, has exec'd Postgres.
func (r *signalRelay) serverRuns() bool {
	p, there := procfs.NewReader().Stat(r.child.Pid())
	return there && p.IsPostgres()
}

// finish returns the exit code. After a stop during the first start it also stops the temporary server of the
// entrypoint. That one survives the process group, because pg_ctl gave it a session of its own.
func (r *signalRelay) finish(signals <-chan os.Signal) int {
	if r.stopped == 0 {
		return r.child.Exit().Status()
	}
	how := syscall.SIGINT
	for signalled := false; ; signalled = true {
		servers := orphanServers()
		if len(servers) == 0 {
			break
		}
		if !signalled {
			signalAll(servers, how)
		}
		select {
		case sig := <-signals:
			if proc.IsStop(sig) {
				how = syscall.SIGQUIT
				signalAll(servers, how)
			}
		case <-time.After(20 * time.Millisecond):
		}
	}
	if r.cleansUp {
		return exitSignal + int(r.stopped)
	}
	r.warn("warning: stopped by %s before the server was up; if this was the first start, the data directory may be"+
		" incomplete and should be removed", unix.SignalName(r.stopped))
	return exitSignal + int(r.stopped)
}

func orphanServers() []procfs.Process {
	all, err := procfs.List()
	if err != nil {
		return nil
	}
	var servers []procfs.Process
	for _, p := range procfs.ChildrenOf(all, os.Getpid()) {
		if p.IsPostgres() && !p.Dead() {
			servers = append(servers, p)
		}
	}
	return servers
}

func signalAll(list []procfs.Process, sig syscall.Signal) {
	for _, p := range list {
		_ = proc.Signal(p.PID, sig)
	}
}

// clusterSignals turns signals into requests. SIGTERM is treated like SIGINT: to Postgres it means a smart shutdown,
// which would turn each planned stop of a primary into an outage.
func clusterSignals(ctx context.Context, signals <-chan os.Signal, stop, reload chan<- struct{}, stderr io.Writer) {
	ask := func(c chan<- struct{}) {
		select {
		case c <- struct{}{}:
		default: // more requests change nothing
		}
	}
	for {
		select {
		case <-ctx.Done():
			return
		case sig := <-signals:
			switch sig {
			case syscall.SIGINT, syscall.SIGTERM:
				ask(stop)
			case syscall.SIGQUIT:
				ask(stop)
				ask(stop) // the second one skips the switchover
			case syscall.SIGHUP:
				ask(reload)
			case syscall.SIGUSR1:
				const allStacks = 2 // with a mark on each goroutine that nothing can wake
				_ = pprof.Lookup("goroutineleak").WriteTo(stderr, allStacks)
			}
		}
	}
}
