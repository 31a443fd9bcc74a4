// SPDX-License-Identifier: Apache-2.0

package initdb

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// Options is what Run needs. Only User may be empty.
type Options struct {
	DataDir string
	BinDir  string   // where postgres and its tools are
	Major   int      // of those; 0: any supported version
	Env     []string // with the variables of the official image, and none of ours
	Args    []string // for postgres
	User    string   // our OS user name; empty if the UID has no passwd entry
	Start   func(proc.Spec) (*proc.Child, error)

	Stdout, Stderr io.Writer
}

// ExitError means that a program exited with an error. Its messages went to Stdout and Stderr.
type ExitError struct {
	What string
	Exit proc.Exit
}

func (f *ExitError) Error() string { return fmt.Sprintf("%s: %v", f.What, f.Exit) }

const (
	initScriptDir  = "/docker-entrypoint-initdb.d"
	readyPoll      = 10 * time.Millisecond
	stopLimit      = 10 * time.Second // after a failure
	unfinishedFile = "pgquorum.unfinished"
)

// CheckFinished returns an error if the initialisation of a data directory was interrupted, so that the init scripts
// may have run only in part.
func CheckFinished(dataDir string) error {
	path := filepath.Join(dataDir, unfinishedFile)
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return fmt.Errorf("the database in %s is incomplete: its initialisation was interrupted, perhaps during a script of %s\n"+
		"  move its contents aside to start over; or delete %s to use the database as it is", dataDir, initScriptDir, path)
}

// Clear empties a data directory after a failed initialisation, as initdb does, so that the next start can retry.
func Clear(dataDir string) error {
	dirs := []string{dataDir}
	if wal, err := filepath.EvalSymlinks(filepath.Join(dataDir, "pg_wal")); err == nil {
		dirs = []string{wal, dataDir}
	}
	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		for _, e := range entries {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
		if err != nil {
			return fmt.Errorf("clean up after a failed initialisation: %w", err)
		}
	}
	return nil
}

// Run initialises an empty data directory, and leaves the server stopped. It does not clean up after a failure.
func Run(ctx context.Context, o Options) error {
	s, err := readSettings(o.Env)
	if err != nil {
		return err
	}
	hooks, err := findInitScripts(initScriptDir) // before initdb, so that an unreadable directory fails early
	if err != nil {
		return err
	}
	if s.method == trust {
		fmt.Fprint(o.Stderr, trustWarning)
	}
	if _, err := proc.Lookup("psql", o.Env); err != nil { // scripts use it
		o.Env = append(without(o.Env, "PATH"), "PATH="+proc.Getenv(o.Env, "PATH")+":"+o.BinDir)
	}
	m := initializer{Options: o, settings: s}
	if err := m.initdb(ctx); err != nil {
		return err
	}
	if err := durable.WriteFile(filepath.Join(o.DataDir, unfinishedFile), nil); err != nil {
		return err
	}
	if err := m.allowRemoteClients(ctx); err != nil {
		return err
	}
	server, err := m.startTempServer(ctx)
	if err != nil {
		return err
	}
	err = m.createDatabase(ctx)
	for _, h := range hooks {
		if err == nil {
			err = m.runInitScript(ctx, h)
		}
	}
	if err := errors.Join(err, stopTempServer(ctx, server)); err != nil {
		return err
	}
	return durable.Remove(filepath.Join(o.DataDir, unfinishedFile))
}

// initializer holds the state of one initialisation.
type initializer struct {
	Options
	settings
	scriptEnv []string // the environment of the user's scripts
}

// run runs a program and waits for it.
func (m *initializer) run(ctx context.Context, what string, spec proc.Spec) error {
	spec.Dir, spec.Setpgid, spec.Stderr = "/", true, m.Stderr
	if spec.Stdout == nil {
		spec.Stdout = m.Stdout
	}
	child, err := m.Start(spec)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	exit, err := child.Finish(ctx)
	switch {
	case err != nil:
		return err
	case !exit.OK():
		return &ExitError{What: what, Exit: exit}
	}
	return nil
}

func (m *initializer) bin(name string) string { return filepath.Join(m.BinDir, name) }

// initdb passes the password through a pipe, so that it appears in no command line, environment or file.
func (m *initializer) initdb(ctx context.Context) error {
	spec := proc.Spec{Path: "/bin/sh", Env: WithoutPasswords(m.Env)}
	from := ""
	if m.password != "" {
		r, w, err := os.Pipe()
		if err != nil {
			return fmt.Errorf("pass the password to initdb: %w", err)
		}
		defer r.Close()
		go func() {
			_, _ = w.WriteString(m.password + "\n")
			_ = w.Close()
		}()
		spec.ExtraFiles, from = []*os.File{r}, "/proc/self/fd/3"
	}
	if m.User == "" {
		dir, err := os.MkdirTemp("", "pgquorum-")
		if err != nil {
			return fmt.Errorf("create a passwd entry for our UID: %w", err)
		}
		defer func() { _ = os.RemoveAll(dir) }()
		spec.Env = append(spec.Env, NSSWrapperEnv(filepath.Join(dir, "passwd"), durable.Replace)...)
	}
	spec.Env = append(spec.Env, "PGDATA="+m.DataDir)
	spec.Args = m.initdbArgs(m.bin("initdb"), from)
	if m.Major != 0 && !pgmajors.QuietInitdb.In(m.Major) {
		spec.Args = slices.DeleteFunc(spec.Args, func(arg string) bool { return arg == noInstructions })
	}
	err := m.run(ctx, "initdb", spec)
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New("initdb needs a shell, and this image has no /bin/sh: initialise the cluster, or the volume, with an image that has one")
	}
	return err
}

// NSSWrapperEnv writes a passwd file with an entry for our UID, and returns the variables that make nss_wrapper use it.
// initdb and single-user mode need a user name, and docker run --user 1234 provides none. If the image lacks
// nss_wrapper, Postgres reports the error.
func NSSWrapperEnv(passwd string, write func(string, []byte) error) []string {
	line := fmt.Sprintf("postgres:x:%d:%d::/:/bin/false\n", os.Geteuid(), os.Getegid())
	for _, pattern := range []string{"/usr/lib/*/libnss_wrapper.so", "/usr/lib/libnss_wrapper.so"} {
		if found, _ := filepath.Glob(pattern); len(found) > 0 && write(passwd, []byte(line)) == nil {
			return []string{"LD_PRELOAD=" + found[0], "NSS_WRAPPER_PASSWD=" + passwd, "NSS_WRAPPER_GROUP=/dev/null"}
		}
	}
	return nil
}

// allowRemoteClients appends the pg_hba.conf rule for remote clients, with the method that matches password_encryption.
func (m *initializer) allowRemoteClients(ctx context.Context) error {
	var encryption bytes.Buffer
	if m.method == "" {
		err := m.run(ctx, "postgres -C password_encryption", proc.Spec{
			Path: m.bin("postgres"), Args: append([]string{"-C", "password_encryption"}, m.Args...), Env: m.serverEnv(), Stdout: &encryption,
		})
		if err != nil {
			return err
		}
	}
	f, err := os.OpenFile(filepath.Join(m.DataDir, "pg_hba.conf"), os.O_WRONLY|os.O_APPEND, 0)
	if err == nil {
		_, err = f.WriteString(m.hbaRule(strings.TrimSpace(encryption.String())))
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return fmt.Errorf("add the client rule to pg_hba.conf: %w", err)
	}
	return nil
}

const createDatabaseSQL = `SELECT format('CREATE DATABASE %I', :'db') WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_database WHERE datname = :'db') \gexec
`

// createDatabase creates POSTGRES_DB, unless it exists.
func (m *initializer) createDatabase(ctx context.Context) error {
	if m.db == "postgres" {
		return nil
	}
	return m.psql(ctx, "create database "+m.db, strings.NewReader(createDatabaseSQL), "--dbname", "postgres", "--set", "db="+m.db)
}

// psql runs statements from a file that args name, or from input.
func (m *initializer) psql(ctx context.Context, what string, input io.Reader, args ...string) error {
	args = append([]string{"-v", "ON_ERROR_STOP=1", "--no-password", "--no-psqlrc", "--username", m.user}, args...)
	path := m.bin("psql")
	if !fsinfo.Resolves(path) {
		path = "psql"
	}
	return m.run(ctx, what, proc.Spec{Path: path, Args: args, Env: m.scriptEnv, Stdin: input})
}
