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

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/entrypoint/signals"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
)

// A node in place inherits the way in which the image starts. Two shims lie ahead on PATH, and one process passes
// through them by exec:
//
//  1. The shim docker-entrypoint.sh runs "pgquorum run". That does what needs root, and runs the image's own script.
//  2. The script ends in "exec postgres". That shim is this program, and becomes the guardian.
//
// A wrapper that calls the image's script by its path begins at step 2. No failure of step 1 keeps Postgres from
// starting: the node meets the same obstacle, and reports it.

const (
	shimDir       = "/usr/local/sbin"
	mountedAs     = "/usr/local/bin/pgquorum"
	keptPrefix    = "PGQUORUM_KEPT_" // before a variable that step 2 needs, and the image's script would unset
	keptProcessID = keptPrefix + "PID"
)

// ownProgram returns this program under the name pgquorum. In a pasted file's volume, each version has a directory below
// shimDir, so that a container stays with its own when another is provided.
func ownProgram() string {
	path, err := os.Executable()
	if err == nil && filepath.Dir(filepath.Dir(path)) == shimDir {
		return path
	}
	return mountedAs
}

// pathWithShimsLast lets us, and Postgres, find the image's own programs.
func pathWithShimsLast(path string) string {
	dirs := slices.DeleteFunc(filepath.SplitList(path), func(dir string) bool { return filepath.Clean(dir) == shimDir })
	return strings.Join(append(dirs, shimDir), ":")
}

func withShimsFirst(env []string) []string {
	return withVariable(env, "PATH", shimDir+":"+strings.TrimSuffix(config.Lookup(env, "PATH"), ":"+shimDir))
}

func withVariable(env []string, name, value string) []string {
	return append(slices.DeleteFunc(slices.Clone(env), func(kv string) bool { return strings.HasPrefix(kv, name+"=") }), name+"="+value)
}

// startInPlace is step 1.
func startInPlace(ctx context.Context, args []string, in invocation) int {
	caught, _ := signals.Signals()
	if strings.HasPrefix(args[0], "-") {
		args = append([]string{"postgres"}, args...)
	}
	v := findVolume(in.env)
	in.env = withPGDATA(in.env, v.layout.DataDir)
	script, err := findEntrypoint(in.env)
	mayRunScript := err == nil && v.found.Script
	isSubstitute := len(script.args) > 0 // the image has no script, so this process does its work
	stopped, err := untilStop(ctx, caught, func(ctx context.Context) (err error) {
		if in.env, err = prepareAsRoot(ctx, in); err != nil || !mayRunScript || !isSubstitute {
			return err
		}
		if in.env, err = config.ResolveFileVariables(in.env, bounded.ReadSettingFile); err != nil {
			return err
		}
		in.env, err = ensureDatabase(ctx, args[1:], in.env, in)
		return err
	})
	if stopped = max(stopped, pendingStop()); stopped != 0 { // the exec would lose it
		return exitSignal + int(stopped)
	}
	if err != nil { // of the user's own command or init scripts
		fmt.Fprintln(in.stderr, err)
		return exitConfig
	}
	env := withKeptVariables(in.env)
	if !mayRunScript || isSubstitute {
		return standInForPostgres(args[1:], env, in.stderr)
	}
	spec := proc.Spec{Env: env}
	if err = script.emulateGosu(&spec, v.layout.DataDir); err == nil && spec.Credential != nil {
		err = unprivilegedUser().dropPrivileges()
	}
	if err != nil {
		return execFailure("the image's entrypoint", err, in.stderr)
	}
	return execEntrypoint(args, spec.Env, in.stderr)
}

// prepareAsRoot does for the node what only root can, and runs PGQUORUM_PRESTART. It returns the node's environment.
func prepareAsRoot(ctx context.Context, in invocation) ([]string, error) {
	m := &member{in: in, user: unprivilegedUser()}
	m.cfg, _ = config.ParseValid(in.env, bounded.ReadSettingFile) // the node reports every mistake
	m.log, _ = newLogger(m.cfg, in.stderr)
	_ = m.readRestoreOrder()
	m.binDir, _ = binDir(in.env)
	if os.Geteuid() == 0 {
		m.takeOverBackups()
		m.installExtension()
		m.tryRunDir(runtimeDir)
	}
	if command := config.Prestart(in.env); command != "" {
		children, err := proc.New(proc.Options{NoOrphans: true})
		if err != nil {
			return nil, err
		}
		defer children.Close()
		if err := runPrestart(ctx, children, command, in, config.Lookup(in.env, "PGDATA")); err != nil {
			return nil, err
		}
	}
	nodeMayRead := func(path string) bool {
		return m.user.runAs(func() error { return checkReadable(path) }) == nil
	}
	return config.ReadPrivateFiles(in.env, nodeMayRead, bounded.ReadSettingFile), nil
}

func checkReadable(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return f.Close()
}

// withKeptVariables marks this process for step 2. The superuser's password is kept only if no peer rule can let the
// node in.
func withKeptVariables(env []string) []string {
	names := []string{"POSTGRES_USER", "POSTGRES_DB"}
	if sharesSocket() || unprivilegedUser().Name == "" {
		names = append(names, "POSTGRES_PASSWORD")
	}
	for _, name := range names {
		if value := config.SecretSetting(env, name, bounded.ReadSettingFile); value != "" {
			env = withVariable(env, keptPrefix+name, value)
		}
	}
	return withVariable(env, keptProcessID, strconv.Itoa(os.Getpid()))
}

// withoutKeptVariables undoes withKeptVariables.
func withoutKeptVariables(env []string) []string {
	out := slices.DeleteFunc(slices.Clone(env), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		isRead := strings.HasPrefix(name, "POSTGRES_") && strings.HasSuffix(name, "_FILE") // perhaps only by root
		return isRead || strings.HasPrefix(name, keptPrefix)
	})
	for _, kv := range env {
		if kept, found := strings.CutPrefix(kv, keptPrefix+"POSTGRES_"); found {
			name, value, _ := strings.Cut(kept, "=")
			out = withVariable(out, "POSTGRES_"+name, value)
		}
	}
	return out
}

// standInForPostgres is step 2. Any other call of postgres, as by a script or with docker exec, gets the image's own.
func standInForPostgres(args, env []string, stderr io.Writer) int {
	isContainers := os.Getpid() == 1 || config.Lookup(env, keptProcessID) == strconv.Itoa(os.Getpid())
	env = withVariable(env, "PATH", pathWithShimsLast(config.Lookup(env, "PATH")))
	if isContainers && config.InPlace(env) && runsPostmaster(args) {
		err := syscall.Exec(ownProgram(), append([]string{"pgquorum", guardianCommand}, args...), withoutKeptVariables(env))
		fmt.Fprintf(stderr, "pgquorum: run %s: %v; Postgres runs without it, so no backups are taken\n", ownProgram(), err)
	}
	path, err := imagePostgres(env)
	if err == nil {
		err = syscall.Exec(path, append([]string{path}, args...), config.PlainEnv(env))
	}
	return execFailure("postgres", err, stderr)
}

// runsPostmaster reports whether postgres serves clients with these arguments.
func runsPostmaster(args []string) bool {
	return !config.HasOtherMode(args) && !asksForHelp(args) && !slices.Contains(args, "-C")
}

// imagePostgres returns the postgres that the image has on PATH, which may be a wrapper. Our shim is last there.
func imagePostgres(env []string) (string, error) {
	path, err := proc.Lookup("postgres", env)
	if err == nil && filepath.Dir(path) != shimDir {
		return path, nil
	}
	bin, err := binDir(env)
	if path = filepath.Join(bin, "postgres"); err == nil && fsinfo.Same(path, filepath.Join(shimDir, "postgres")) {
		err = errors.New("there is no postgres on the PATH of this image")
	}
	return path, err
}
