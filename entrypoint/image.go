// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/data/initdb"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
)

// pgquorum is added to many Postgres images. Where one has the official docker-entrypoint.sh, or a script derived from
// it, that creates the database as its users expect. For other images this file has a substitute, "pgquorum
// entrypoint". It also finds the image's binaries and their major version.

// imageEntrypoint is a program that turns the arguments of a container into a process, as docker-entrypoint.sh does.
type imageEntrypoint struct {
	path, name string
	args       []string // before those of the container
	official   bool     // derived from the official image's
	ignored    string   // an entrypoint of the image that we do not use
}

// findEntrypoint returns PGQUORUM_ENTRYPOINT if set, else the official entrypoint, else our substitute.
func findEntrypoint(env []string) (imageEntrypoint, error) {
	name, chosen := config.EntrypointPath(env)
	if chosen {
		path, err := proc.Lookup(name, env)
		if err != nil {
			return imageEntrypoint{}, fmt.Errorf("PGQUORUM_ENTRYPOINT: %w", err)
		}
		return imageEntrypoint{path: path, name: filepath.Base(path)}, nil
	}
	path, ours := initdb.FindEntrypoint(name, env)
	if !ours {
		return imageEntrypoint{path: path, name: filepath.Base(path), official: true}, nil
	}
	self, err := os.Executable()
	return imageEntrypoint{path: self, name: "pgquorum", args: []string{"entrypoint"}, ignored: path}, err
}

// emulateGosu runs the official entrypoint as the postgres user if it could not switch users itself: images that never
// start as root have no gosu.
func (e imageEntrypoint) emulateGosu(spec *proc.Spec, dataDir string) error {
	if os.Geteuid() != 0 || !e.official {
		return nil
	}
	for _, name := range []string{"gosu", "su-exec"} {
		if _, err := proc.Lookup(name, spec.Env); err == nil {
			return nil
		}
	}
	env, err := config.ResolveFileVariables(spec.Env, bounded.ReadSettingFile)
	if err != nil {
		return err
	}
	user, err := findUser(os.ReadFile)
	if err == nil {
		err = user.makeDatabaseDirs(dataDir, config.Lookup(env, "POSTGRES_INITDB_WALDIR"))
	}
	spec.Env = withHome(env, user.Home)
	spec.Credential = &syscall.Credential{Uid: uint32(user.UID), Gid: uint32(user.GID)}
	for _, g := range user.Groups {
		spec.Credential.Groups = append(spec.Credential.Groups, uint32(g))
	}
	return err
}

func withHome(env []string, home string) []string { return withVariable(env, "HOME", home) }

// entrypointCommand substitutes for the official entrypoint in images that lack it. A standalone server runs it as its
// child, and it ends by exec'ing Postgres.
func entrypointCommand(ctx context.Context, in invocation) int {
	kind, args := dispatch(in.args, in.env)
	if strings.HasPrefix(args[0], "-") {
		args = append([]string{"postgres"}, args...)
	}
	if kind == modePassthrough {
		return execCommand(args, in)
	}
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT)
	defer stop()
	env, err := config.ResolveFileVariables(in.env, bounded.ReadSettingFile) // they may be readable by root only
	if err == nil {
		env, err = ensureDatabase(ctx, args[1:], env, in)
	}
	if err == nil { // a stop signal would be lost in the exec
		err = ctx.Err()
	}
	if err == nil {
		in.env = initdb.WithoutPasswords(env)
		return execCommand(args, in)
	}
	if bad, ok := errors.AsType[*config.Error](err); ok {
		fmt.Fprintln(in.stderr, bad)
		return bad.ExitCode()
	}
	if ctx.Err() == nil { // otherwise PID 1 reports the stop
		fmt.Fprintln(in.stderr, "Error:", err)
	}
	if failed, ok := errors.AsType[*initdb.ExitError](err); ok {
		return failed.Exit.Status()
	}
	return exitFailure
}

// ensureDatabase switches to the postgres user and runs initdb if there is no database. It returns that user's
// environment.
func ensureDatabase(ctx context.Context, args, env []string, in invocation) ([]string, error) {
	dataDir := config.Lookup(env, "PGDATA")
	if !filepath.IsAbs(dataDir) {
		return nil, errors.New("PGDATA is not set: set it to the data directory, on a volume")
	}
	bin, err := binDir(env)
	if err != nil {
		return nil, err
	}
	user, err := findUser(os.ReadFile)
	if err == nil {
		err = user.makeDatabaseDirs(dataDir, config.Lookup(env, "POSTGRES_INITDB_WALDIR"))
	}
	if err == nil && os.Geteuid() == 0 {
		env = withHome(env, user.Home)
		err = user.dropPrivileges()
	}
	if err != nil {
		return nil, err
	}
	if fsinfo.HasEntry(filepath.Join(dataDir, "PG_VERSION")) {
		return env, initdb.CheckFinished(dataDir)
	}
	if empty, err := datadir.New(datadir.Options{Path: dataDir}).Empty(); err != nil || !empty {
		return nil, errors.Join(err, fmt.Errorf("%s has files and no database: if it is a mount point, set PGDATA to a directory below it", dataDir))
	}
	children, err := proc.New(proc.Options{NoOrphans: true})
	if err != nil {
		return nil, err
	}
	defer children.Close()
	if err := initdb.Run(ctx, initdb.Options{
		DataDir: dataDir, BinDir: bin, Env: env, Args: args, User: user.Name, Start: children.Start, Stdout: in.stdout, Stderr: in.stderr,
	}); err != nil {
		return nil, errors.Join(err, initdb.Clear(dataDir))
	}
	// Many tools wait for this line.
	fmt.Fprint(in.stdout, "\nPostgreSQL init process complete; ready for start up.\n\n")
	return env, nil
}

// execCommand replaces this process by a command.
func execCommand(args []string, in invocation) int {
	path, err := proc.Lookup(args[0], in.env)
	if err != nil && args[0] == "postgres" {
		var bin string
		if bin, err = binDir(in.env); err == nil {
			path = filepath.Join(bin, args[0])
		}
	}
	if err == nil {
		err = syscall.Exec(path, args, in.env)
	}
	return execFailure(args[0], err, in.stderr)
}

// binDir returns the directory of the image's Postgres binaries, behind any wrappers that the distribution puts on
// PATH.
func binDir(env []string) (string, error) {
	var found []string
	if major := config.Lookup(env, "PG_MAJOR"); major != "" {
		found = append(found, filepath.Join(debianBinDir(major), "postgres"))
	}
	if path, err := proc.Lookup("postgres", env); err == nil {
		found = append(found, path)
	}
	for _, path := range found {
		if real, err := filepath.EvalSymlinks(path); err == nil {
			return filepath.Dir(real), nil
		}
	}
	return "", fmt.Errorf("%w: there is no postgres on the PATH of this image", errEnvironment)
}

func debianBinDir(major string) string { return filepath.Join("/usr/lib/postgresql", major, "bin") }

// imageMajor asks the image's postgres for its major version, and returns "" if that does not run. It is for a process
// that has no proc.Children yet.
func imageMajor(env []string, binDir string) string {
	if major := config.Lookup(env, "PG_MAJOR"); major != "" && binDir == debianBinDir(major) { // each run would delay the start
		return major
	}
	children, err := proc.New(proc.Options{NoOrphans: true})
	if err != nil {
		return ""
	}
	defer children.Close()
	out, _ := askVersion(context.Background(), children, binDir, env, nil) // only the output counts
	major, err := kit.ParseMajor(out)
	if err != nil {
		return ""
	}
	return strconv.Itoa(major)
}

// askVersion returns the output of postgres --version.
func askVersion(ctx context.Context, children *proc.Children, binDir string, env []string, stderr io.Writer) (string, error) {
	var out strings.Builder
	program := filepath.Join(binDir, "postgres")
	err := children.Run(ctx, proc.Spec{Path: program, Args: []string{"--version"}, Env: config.ClientEnv(env), Dir: "/", Stdout: &out, Stderr: stderr})
	if err != nil {
		err = fmt.Errorf("run %s --version: %w", program, err)
	}
	return out.String(), err
}
