// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/entrypoint/signals"
	"github.com/pgquorum/pgquorum/pgctl/proc"
	"github.com/pgquorum/pgquorum/pgctl/procfs"
)

// runSingle runs an ordinary Postgres container: the image's own entrypoint is our child, and we do only the duties of
// process 1. If Postgres were process 1 itself, it would take every orphan that ends with a code above 1 for a crashed
// backend, and restart the whole database.
func runSingle(ctx context.Context, args []string, in invocation) int {
	signals, stop := signals.Signals()
	defer stop()
	warn := func(format string, a ...any) { fmt.Fprintf(in.stderr, "pgquorum: "+format+"\n", a...) }
	warnings, err := config.CheckSingle(in.env)
	if err != nil {
		fmt.Fprintln(in.stderr, err)
		return exitConfig
	}
	for _, w := range warnings {
		warn("warning: %s", w)
	}
	entrypoint, err := findEntrypoint(in.env)
	if err != nil {
		warn("%v", err)
		return exitNotFound
	}
	if entrypoint.ignored != "" {
		warn("%s of this image is not made from the official image's, and is not used; to use it, set PGQUORUM_ENTRYPOINT to it", entrypoint.ignored)
	}
	pgdata, err := singleDataDir(ctx, in.env)
	if err != nil {
		warn("error: %v", err)
		return exitFailure
	}
	in.env = withPGDATA(in.env, pgdata)
	var lock volumeLock
	defer lock.Close()
	if code, ok := lockSingle(ctx, &lock, pgdata, signals, warn); !ok {
		return code
	}
	if err := checkRejoinComplete(pgdata); err != nil {
		warn("error: %v", err)
		return exitFailure
	}
	if len(lock.files) > 1 { // this volume was a cluster member's, and we hold that lock too
		leaveCluster(pgdata, warn)
	}
	children, err := proc.New(proc.Options{})
	if err != nil {
		warn("%v", err)
		return exitFailure
	}
	defer children.Close()
	stopped, err := untilStop(ctx, signals, func(ctx context.Context) error {
		return runPrestart(ctx, children, config.Prestart(in.env), in, pgdata)
	})
	if stopped != 0 {
		return exitSignal + int(stopped)
	}
	if err != nil {
		fmt.Fprintln(in.stderr, err)
		return exitConfig
	}
	spec := proc.Spec{
		Path: entrypoint.path, Name: entrypoint.name, Args: append(entrypoint.args, args...), Env: config.ServerEnv(in.env),
		Setpgid: true, Foreground: ownsTerminal(in.stdin), Stdin: in.stdin, Stdout: in.stdout, Stderr: in.stderr,
	}
	if err := entrypoint.emulateGosu(&spec, pgdata); err != nil {
		fmt.Fprintln(in.stderr, err)
		return exitFailure
	}
	removeStalePIDFiles(filepath.Join(pgdata, "postmaster.pid"), "/var/run/postgresql/.s.PGSQL.5432.lock")
	child, err := children.Start(spec)
	if err != nil {
		warn("%v", err)
		return exitNotFound
	}
	r := signalRelay{child: child, warn: warn, ownsTerminal: ownsTerminal(in.stdin), cleansUp: len(entrypoint.args) > 0}
	return r.loop(signals)
}

// withPGDATA sets PGDATA.
func withPGDATA(env []string, pgdata string) []string {
	if pgdata == config.Lookup(env, "PGDATA") {
		return env
	}
	return append(slices.DeleteFunc(slices.Clone(env), func(kv string) bool { return strings.HasPrefix(kv, "PGDATA=") }), "PGDATA="+pgdata)
}

// removeStalePIDFiles removes what a killed server has left, if another process has its number by now: Postgres would take that one for a server. The number 1
// is that of a server in a container of the official image, which may run on this volume.
func removeStalePIDFiles(files ...string) {
	for _, path := range files {
		text, _ := os.ReadFile(path)
		line, _, _ := strings.Cut(string(text), "\n")
		pid, err := strconv.Atoi(strings.TrimSpace(line))
		if err != nil || pid <= 1 {
			continue
		}
		name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
		if err != nil || strings.TrimSpace(string(name)) != "postgres" { // a free number may be taken until Postgres looks
			_ = os.Remove(path)
		}
	}
}

// lockSingle takes the volume lock. If another container holds it, we do not start. If it cannot be taken for another reason
// (the directory cannot be made, the file system has no locks), the image's entrypoint goes on, and reports what is wrong.
func lockSingle(
	ctx context.Context, lock *volumeLock, pgdata string, signals <-chan os.Signal, warn func(string, ...any),
) (code int, ok bool) {
	if pgdata == "" || os.MkdirAll(pgdata, 0o755) != nil {
		return 0, true
	}
	stopped, err := untilStop(ctx, signals, func(ctx context.Context) error {
		for _, path := range singleLockPaths(pgdata) {
			err := lock.acquire(ctx, path, lockWait, func() {
				warn("warning: %s is in use by another container; waiting up to %s for it to stop", path, lockWait)
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	switch {
	case stopped != 0:
		return exitSignal + int(stopped), false
	case errors.Is(err, errLocked):
		warn("error: %s", volumeInUseMessage(pgdata))
		return exitTemp, false
	case err != nil && !errors.Is(err, os.ErrPermission):
		warn("warning: no protection against a second container on this volume: %v", err)
	}
	return 0, true
}

// ownsTerminal reports whether stdin is a terminal whose foreground process group is ours. The child's group has to take its
// place then.
func ownsTerminal(stdin io.Reader) bool {
	f, ok := stdin.(*os.File)
	if !ok {
		return false
	}
	group, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP)
	return err == nil && group == syscall.Getpgrp()
}

// signalRelay hands signals to the one child of single mode, and ends with its exit code.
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
		// As process 1 the image's entrypoint, a shell, would ignore these signals: a stop during the first start would take
		// the whole grace period and end in SIGKILL. As our child it ends at once.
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

// warnOnError warns when a signal could not be sent: a server that does not hear of a stop is killed after the grace period.
func (r *signalRelay) warnOnError(err error) {
	if err != nil {
		r.warn("warning: %v", err)
	}
}

// serverRuns reports whether the child, which begins as the image's entrypoint, has become Postgres. It looks at the name,
// because we can read nothing else of another user's process without a capability.
func (r *signalRelay) serverRuns() bool {
	p, there := procfs.NewReader().Stat(r.child.Pid())
	return there && isServer(p)
}

func isServer(p procfs.Process) bool {
	name := p.Comm()
	return name == "postgres" || name == "postmaster" || strings.HasPrefix(name, ".postgres") // a nix wrapper's
}

// finish returns the exit code. After a stop during the first start it also stops the temporary server of the entrypoint. That
// one has not ended with the process group, because pg_ctl gave it a session of its own.
func (r *signalRelay) finish(signals <-chan os.Signal) int {
	if r.stopped == 0 {
		return r.child.Exit().Status()
	}
	how := syscall.SIGINT
	for told := false; ; told = true {
		servers := orphanServers()
		if len(servers) == 0 {
			break
		}
		if !told {
			signalAll(servers, how)
		}
		select {
		case sig := <-signals:
			if isStop(sig) {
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
		if isServer(p) && !p.Dead() {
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
