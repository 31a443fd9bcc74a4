// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/backup/past"
	"github.com/pgquorum/pgquorum/cli"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/node/archive"
	"github.com/pgquorum/pgquorum/pgctl/data/initdb"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/volume"
)

// Three commands read the past from the backups, and leave the cluster's data alone: `dump --at` runs pg_dump on the
// data of an earlier time, `copy` serves such data, and `backups --drops` finds when tables were dropped. They run in a
// node's container or in one of their own. This file gathers what they need from the container: the bucket, the
// binaries, the user and a scratch directory. Package past does the work.

// pastCommand is a run of pgquorum dump --at, copy, or backups --drops.
type pastCommand struct {
	past.Job
	layout  volume.Layout
	user    osUser
	bucket  bucket.Bucket
	node    past.StatusFunc // nil unless a node in this container writes to that bucket
	scratch *past.Scratch
}

// openPast reads the settings, which may be in files of root.
func openPast(in invocation) (*pastCommand, error) {
	cfg, err := config.ParseBackup(in.env, bounded.ReadSettingFile)
	if err != nil {
		return nil, err
	}
	call := in.call()
	address, node := cmp.Or(cfg.RestoreFrom, cfg.Backup), past.StatusFunc(nil)
	if socket := cli.SocketPath(call.Getenv); cfg.Backup != "" && fsinfo.HasEntry(socket) {
		address, node = cfg.Backup, call.NodeStatus
	}
	b, err := bucket.Open(address, archive.Credentials(&cfg))
	if err != nil {
		return nil, err
	}
	layout, programs, err := findPrograms(in)
	if err != nil {
		return nil, err
	}
	c := &pastCommand{layout: layout, bucket: b, node: node}
	c.user = nodeUser(c.layout.StateDir)
	c.Job = past.Job{Env: call.Env, Programs: programs}
	return c, nil
}

// findPrograms locates the volume's directories, and with them the binaries of Postgres.
func findPrograms(in invocation) (volume.Layout, past.Programs, error) {
	bin, err := binDir(in.env)
	if err != nil {
		return volume.Layout{}, past.Programs{}, err
	}
	call := in.call()
	asked := volume.Request{DataDir: filepath.Clean(cmp.Or(call.Getenv("PGDATA"), defaultHome+"/data")), StateDir: call.Getenv("PGQUORUM_STATE_DIR"), Major: imageMajor(in.env, bin)}
	asked.InPlace = config.InPlace(in.env)
	facts, err := inspectVolume(asked)
	if err != nil {
		return volume.Layout{}, past.Programs{}, err
	}
	layout := volume.FindLayout(asked, facts)
	major, _ := strconv.Atoi(asked.Major)
	return layout, past.Programs{BinDir: bin, Major: major, StateDir: layout.StateDir}, nil
}

// onMember reports whether this container has the volume of a cluster's node.
func (c *pastCommand) onMember() bool {
	return fsinfo.HasEntry(filepath.Join(c.layout.StateDir, "identity.json"))
}

// run runs work as the user of Postgres, with a scratch directory. It returns the exit code of the command.
func (c *pastCommand) run(ctx context.Context, in invocation, work func(context.Context) (int, error)) int {
	err := c.user.dropPrivileges()
	if err != nil {
		return pastFailure(in, err)
	}
	if c.Children, err = proc.New(proc.Options{}); err != nil {
		return pastFailure(in, err)
	}
	defer c.Children.Close()
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGHUP)
	defer stop()
	c.Search = past.NewSearch(ctx, c.bucket, c.node, in.call().Progress()) // root may lack the right to ask the node
	parent := "/tmp"
	if c.onMember() {
		parent = c.layout.StateDir
	}
	if c.scratch, err = past.NewScratch(cmp.Or(config.Lookup(in.env, "TMPDIR"), parent)); err != nil {
		return pastFailure(in, err)
	}
	if c.user.Name == "" { // Postgres' programs need a name for their user id
		c.Env = append(c.Env, initdb.NSSWrapperEnv(filepath.Join(c.scratch.Path, "passwd"), durable.Replace)...)
	}
	code := exitFailure
	if err = os.Mkdir(c.scratchData(), 0o700); err == nil {
		code, err = work(ctx)
	}
	if err != nil && ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	if err = errors.Join(err, c.scratch.Remove()); err != nil {
		return pastFailure(in, err)
	}
	return code
}

func (c *pastCommand) scratchData() string { return filepath.Join(c.scratch.Path, "data") }

func pastFailure(in invocation, err error) int {
	text := past.Explain(err)
	if _, ofSettings := errors.AsType[*config.Error](err); ofSettings {
		text = err.Error()
	}
	fmt.Fprintln(in.stderr, "pgquorum:", text)
	return exitFailure
}

func pastUsage(in invocation, op cluster.Op, err error) int {
	fmt.Fprintf(in.stderr, "pgquorum: %v\n%s", err, command.Named(op).Usage())
	return exitUsage
}

// cutTarget is command.CutTarget that also parses the target, if there is one.
func cutTarget(args []string) (target backup.RecoveryTarget, typed string, rest []string, err error) {
	if typed, rest, err = command.CutTarget(args); typed == "" {
		return target, "", rest, err
	}
	if target, err = backup.ParseRecoveryTarget(typed); err != nil {
		err = fmt.Errorf("the target %q %w", typed, err)
	}
	return target, typed, rest, err
}

func dumpCommand(ctx context.Context, in invocation) int {
	target, typed, args, err := cutTarget(in.args)
	if typed == "" && err == nil {
		return operatorCommand(dumpPresent(in))(ctx, in)
	}
	if err = cmp.Or(err, past.CheckDumpArgs(args)); err != nil {
		return pastUsage(in, "dump", err)
	}
	c, err := openPast(in)
	if err != nil {
		return pastFailure(in, err)
	}
	client := proc.Spec{Args: args, Env: dumpEnv(in.call()), Stdin: in.stdin, Stdout: in.stdout, Stderr: in.stderr}
	return c.run(ctx, in, func(ctx context.Context) (int, error) {
		c.Programs.DataMajor = kit.DataMajor(c.layout.DataDir)
		return c.Dump(ctx, target, c.scratchData(), client)
	})
}

// dumpPresent returns the command that dumps the present data. If that is older than the image, its PATH leads to the
// pg_dump in the kit, the older version's binaries that are saved on the volume.
func dumpPresent(in invocation) func(context.Context, cli.Call) int {
	dump := cli.Command("dump")
	layout, programs, err := findPrograms(in)
	if err != nil { // an image of clients has no server, and may still have a pg_dump
		return dump
	}
	return func(ctx context.Context, call cli.Call) int {
		programs.DataMajor = kit.DataMajor(layout.DataDir)
		client := programs.WithPgDump(proc.Spec{Env: call.Env}, 0, call.Stderr)
		if bin := filepath.Dir(client.Path); bin != programs.BinDir {
			call.Env = append(client.Env, "PATH="+bin)
		}
		return dump(ctx, call)
	}
}

// dumpEnv has no default user: a container of its own lacks the cluster's variables, and only the data knows its superuser.
// The default database has that user's name.
func dumpEnv(call cli.Call) []string {
	given := func(client, image string) bool {
		return call.Getenv(client)+call.Getenv(image)+call.Getenv(image+"_FILE") != ""
	}
	if given("PGUSER", "POSTGRES_USER") {
		return call.ClientEnv()
	}
	return slices.DeleteFunc(call.ClientEnv(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return name == "PGUSER" || (name == "PGDATABASE" && !given(name, "POSTGRES_DB"))
	})
}

func copyCommand(ctx context.Context, in invocation) int {
	target, typed, args, err := cutTarget(in.args)
	if typed == "" || err != nil {
		return pastUsage(in, "copy", cmp.Or(err, errors.New("give --at and a target, such as latest")))
	}
	if os.Getpid() != 1 && fsinfo.HasEntry(cli.SocketPath(in.call().Getenv)) {
		return pastFailure(in, errors.New("a node runs in this container: start the copy in one of its own, with docker run"))
	}
	c, err := openPast(in)
	if err == nil && !c.onMember() {
		err = c.user.makeDir(c.layout.DataDir, 0o700)
	}
	if err != nil {
		return pastFailure(in, err)
	}
	return c.run(ctx, in, func(ctx context.Context) (int, error) {
		dir := c.layout.DataDir
		if c.onMember() {
			dir = c.scratchData()
			fmt.Fprintln(in.stderr, "this is the volume of a node, so the copy is deleted when it stops")
		}
		removeStalePIDFiles(socketDir + "/.s.PGSQL.5432.lock")
		return c.Copy(ctx, target, typed, dir, proc.Spec{Args: args, Stdout: in.stdout, Stderr: in.stderr})
	})
}

func dropsCommand(ctx context.Context, in invocation) int {
	if !in.parsed.Bool(command.Drops) {
		return pastUsage(in, "backups", errors.New("--since is for --drops"))
	}
	c, err := openPast(in)
	if err != nil {
		return pastFailure(in, err)
	}
	client := in.call().ClientEnv()
	return c.run(ctx, in, func(ctx context.Context) (int, error) {
		c.Search.Spool, c.Search.DataDir = c.scratchData(), c.layout.DataDir
		if c.node != nil {
			server := past.LocalServer{SocketDir: socketDir, Env: client}
			c.Search.ReadCatalog, c.Search.ToUTF8 = server.ReadFile, server.ToUTF8
		}
		return exitOK, past.ListDrops(ctx, c.Search, in.parsed.Duration(command.Since), in.parsed.Bool(command.JSON), in.stdout, in.stderr)
	})
}

// restoreBesideCommand restores a backup for pgquorum restore. Only PID 1 starts it.
func restoreBesideCommand(ctx context.Context, in invocation) int {
	if err := past.Serve(ctx, config.ServerEnv(in.env), in.call().NodeStatus); err != nil {
		return pastFailure(in, err)
	}
	return exitOK
}
