// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/entrypoint/signals"
	"github.com/pgquorum/pgquorum/internal/proc"
)

// runSingle runs an ordinary Postgres container: the image's own entrypoint is our child, and we do only the duties of
// PID 1. If Postgres were PID 1 itself, it would take every orphan that exits with a code above 1 for a crashed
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
		warn("%s of this image is not derived from the official image's, and is not used; to use it, set PGQUORUM_ENTRYPOINT to it", entrypoint.ignored)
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
	// On a former member's volume, a rewind or clone may have been interrupted, which Postgres would not notice.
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
	// An entrypoint with arguments is our own, which deletes an unfinished database when it is stopped.
	r := signalRelay{child: child, warn: warn, ownsTerminal: ownsTerminal(in.stdin), cleansUp: len(entrypoint.args) > 0}
	return r.loop(signals)
}

// withPGDATA sets PGDATA.
func withPGDATA(env []string, pgdata string) []string {
	if pgdata == config.Lookup(env, "PGDATA") {
		return env
	}
	return withVariable(env, "PGDATA", pgdata)
}

// removeStalePIDFiles removes the lock files of a killed server, unless their PID is still a postgres: Postgres would
// mistake a process that reuses the PID for a running server. PID 1 is left alone, because it may be a server in an
// official image's container on this volume.
func removeStalePIDFiles(files ...string) {
	for _, path := range files {
		text, _ := os.ReadFile(path)
		line, _, _ := strings.Cut(string(text), "\n")
		pid, err := strconv.Atoi(strings.TrimSpace(line))
		if err != nil || pid <= 1 {
			continue
		}
		name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
		// A free PID may be reused before Postgres checks.
		if err != nil || strings.TrimSpace(string(name)) != "postgres" {
			_ = os.Remove(path)
		}
	}
}

// ownsTerminal reports whether stdin is a terminal whose foreground process group is ours. The child's group has to
// take its place then.
func ownsTerminal(stdin io.Reader) bool {
	f, ok := stdin.(*os.File)
	if !ok {
		return false
	}
	group, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP)
	return err == nil && group == syscall.Getpgrp()
}
