// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cli"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/entrypoint/archive"
	"github.com/pgquorum/pgquorum/entrypoint/watchdog"
	"github.com/pgquorum/pgquorum/internal/entrypoint/gatewayproc"
	"github.com/pgquorum/pgquorum/internal/entrypoint/signals"
	"github.com/pgquorum/pgquorum/internal/scaffold"
)

// invocation is the arguments, environment and standard streams of a command.
type invocation struct {
	args           []string // after the command's name
	env            []string
	stdin          io.Reader
	stdout, stderr io.Writer
}

// command is a subcommand. Its name has one or two words.
type command struct {
	name, help string // a command without help is hidden
	run        func(ctx context.Context, in invocation) int
	argsUsage  string                                    // synopsis; empty: no arguments
	callNode   func(ctx context.Context, c cli.Call) int // replaces run for commands of package cli
}

// section is a group of commands in the help output.
type section struct {
	title    string
	commands []command
}

// sections returns all commands. The cluster operations come from package cluster.
func sections() []section {
	var operations []command
	for _, o := range cluster.Operations() {
		operations = append(operations, command{name: string(o.Op), help: o.Help, callNode: cli.OperationCommand(o)})
	}
	var onStore []command
	for _, o := range cluster.StoreOperations() {
		onStore = append(onStore, command{name: string(o.Op), help: o.Help, callNode: cli.Store(o)})
	}
	return []section{
		{"Inspect the cluster", []command{
			{name: "status", help: "show the cluster as this node sees it (--watch: live)", callNode: cli.Status},
			{name: "doctor", help: "check all nodes for problems and suggest fixes", callNode: cli.Doctor},
			{name: "history", help: "list failovers and switchovers with their outage and cause", callNode: cli.History},
			{name: "explain", help: "explain the last failover or switchover, or that of EPOCH", callNode: cli.Explain},
			{name: "discarded", help: "list transactions discarded after a failover, and where their rows are saved", callNode: cli.Discarded},
			{name: "backups", help: "list what can be restored from PGQUORUM_BACKUP", run: backupsCommand},
			{name: "report", help: "print status, history and settings for a bug report, without secrets", callNode: cli.Report},
			{name: "psql", help: "connect psql to the primary, from any node", argsUsage: "[ARGUMENTS OF psql]", run: operatorCommand(cli.Psql, "")},
		}},
		{"Manage the cluster", operations},
		{"Key-value store (works while Postgres is down)", onStore},
		{"For containers and scripts", []command{
			{name: "init", help: scaffold.Help, run: initCommand},
			{name: "run", help: "run Postgres (the container's entrypoint); arguments as for the image's own", run: runCommand},
			{name: strings.Join(gatewayproc.Args, " "), run: nodeGatewayCommand},
			{name: "gateway", help: "route clients to the primary, in a container without Postgres", run: gatewayCommand},
			{name: "health", help: "check that this node is alive (--ready: and serving)", callNode: cli.Health},
			{name: "ca", help: "print the CA certificate for clients (sslmode=verify-full)", callNode: cli.CA},
			{name: "completion", help: "print the completion script for bash or zsh", argsUsage: "bash|zsh", run: completionCommand},
			{name: "kit", help: "save this image's Postgres binaries to the volume now, for a major upgrade", run: kitCommand},
			{name: "extension", help: "in a Dockerfile: install the files for CREATE EXTENSION pgquorum", run: extensionCommand},
			{name: "version", help: "print the version", run: versionCommand},
			{name: "watchdog", run: watchdogCommand},
			{name: "archive", run: archiveCommand},
			{name: "wal-get", run: walGetCommand},
			{name: "entrypoint", run: entrypointCommand},
			{name: "docs", run: docsCommand},
		}},
	}
}

// run is the whole program, so that a test can call it.
func run(ctx context.Context, args, env []string, stdin io.Reader, stdout, stderr io.Writer) int {
	in := invocation{env: env, stdin: stdin, stdout: stdout, stderr: stderr}
	if len(args) == 0 {
		usage(stderr)
		return exitUsage
	}
	if slices.Contains([]string{"help", "-h", "--help"}, args[0]) {
		usage(stdout)
		return exitOK
	}
	if args[0] == "--version" {
		args[0] = "version"
	}
	for _, s := range sections() {
		for _, c := range s.commands {
			if n := len(strings.Fields(c.name)); len(args) >= n && strings.Join(args[:n], " ") == c.name {
				in.args = args[n:]
				return c.start(ctx, in)
			}
		}
	}
	return unknownCommand(args, in)
}

// start runs a command or prints its usage. "run" passes all arguments, even --help, to the image's entrypoint.
func (c command) start(ctx context.Context, in invocation) int {
	switch {
	case c.callNode != nil:
		return operatorCommand(c.callNode, c.help)(ctx, in)
	case c.help == "" || c.name == "run" || c.name == "init" || len(in.args) == 0:
	case in.args[0] == "--help":
		fmt.Fprint(in.stdout, cli.Help(c.help, strings.TrimSpace(c.name+" "+c.argsUsage)))
		return exitOK
	case c.argsUsage == "":
		fmt.Fprintf(in.stderr, "pgquorum: unexpected argument %q\nusage: pgquorum %s\n", in.args[0], c.name)
		return exitUsage
	}
	return c.run(ctx, in)
}

func usage(w io.Writer) {
	fmt.Fprint(w, "usage: pgquorum COMMAND [ARGUMENTS]\n")
	for _, s := range sections() {
		fmt.Fprintf(w, "\n%s:\n", s.title)
		listCommands(w, s.commands)
	}
}

func listCommands(w io.Writer, commands []command) {
	for _, c := range commands {
		if c.help != "" {
			fmt.Fprintf(w, "  %-13s %s\n", c.name, c.help)
		}
	}
}

// unknownCommand handles a command group such as "member" without a subcommand, and typos.
func unknownCommand(args []string, in invocation) int {
	var all, below []command
	for _, s := range sections() {
		for _, c := range s.commands {
			if all = append(all, c); strings.HasPrefix(c.name, args[0]+" ") && c.help != "" {
				below = append(below, c)
			}
		}
	}
	typed := args[0]
	if len(below) > 0 {
		w, code := in.stdout, exitOK
		if len(args) == 1 {
			w, code = in.stderr, exitUsage
		}
		if len(args) == 1 || args[1] == "--help" {
			fmt.Fprintf(w, "usage: pgquorum %s COMMAND [ARGUMENTS]\n\n", typed)
			listCommands(w, below)
			return code
		}
		typed += " " + args[1]
	}
	fmt.Fprintf(in.stderr, "pgquorum: unknown command %q\n", typed)
	near := func(c command) int { return editDistance(typed, c.name) }
	all = slices.DeleteFunc(all, func(c command) bool { return c.help == "" || near(c) > max(1, len(typed)/3) })
	if len(all) > 0 {
		fmt.Fprintf(in.stderr, "Did you mean: pgquorum %s\n", slices.MinFunc(all, func(a, b command) int { return near(a) - near(b) }).name)
	}
	fmt.Fprintln(in.stderr, "All commands: pgquorum help")
	return exitUsage
}

// editDistance is the Levenshtein distance between a and b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		left := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := left
			if a[i] != b[j] {
				change++
			}
			left = row[j+1]
			row[j+1] = min(change, left+1, row[j]+1)
		}
	}
	return row[len(b)]
}

// completionCommand prints the shell completion script.
func completionCommand(ctx context.Context, in invocation) int {
	commands := map[string]func(context.Context, cli.Call) int{}
	for _, s := range sections() {
		for _, c := range s.commands {
			if c.help != "" {
				commands[c.name] = c.callNode
			}
		}
	}
	return operatorCommand(cli.Completion(commands), "")(ctx, in)
}

func versionCommand(_ context.Context, in invocation) int {
	fmt.Fprintln(in.stdout, "pgquorum "+version)
	return exitOK
}

// watchdogCommand is the watchdog process. Only PID 1 starts it.
func watchdogCommand(context.Context, invocation) int { return watchdog.Main() }

// archiveCommand is the backup process of a node. Only PID 1 starts it.
func archiveCommand(ctx context.Context, in invocation) int {
	signals, release := signals.Signals()
	defer release()
	_, err := untilStop(ctx, signals, func(ctx context.Context) error {
		return archive.Serve(ctx, in.env, func(level, format string) *slog.Logger {
			return newLogger(config.Config{LogLevel: level, LogFormat: format}, in.stderr)
		})
	})
	if err != nil {
		fmt.Fprintf(in.stderr, "pgquorum archive: %v\n", err)
		return exitFailure
	}
	return exitOK
}

// walGetCommand is restore_command while a backup is being restored.
func walGetCommand(ctx context.Context, in invocation) int {
	if len(in.args) != 3 {
		fmt.Fprintln(in.stderr, "usage: pgquorum wal-get SOCKET NAME PATH (Postgres runs it while a backup is being restored)")
		return backup.FetchFailed
	}
	code, err := backup.FetchWAL(ctx, in.args[0], in.args[1], in.args[2])
	if err != nil {
		fmt.Fprintln(in.stderr, "pgquorum wal-get:", err)
	}
	return code
}

// backupsCommand lists the backups. It reads the repository directly, so it needs no cluster.
func backupsCommand(ctx context.Context, in invocation) int {
	if err := archive.ListBackups(ctx, in.env, in.stdout); err != nil {
		fmt.Fprintln(in.stderr, err)
		return exitFailure
	}
	return exitOK
}

// docsCommand prints what is generated for docs/.
func docsCommand(_ context.Context, in invocation) int {
	if len(in.args) != 1 || in.args[0] != "configuration" {
		fmt.Fprintln(in.stderr, "usage: pgquorum docs configuration")
		return exitUsage
	}
	fmt.Fprint(in.stdout, config.Docs())
	return exitOK
}

// extensionCommand installs the pgquorum extension into an image.
func extensionCommand(_ context.Context, in invocation) int {
	bin, err := binDir(in.env)
	if err == nil {
		err = sql.Install(bin, "/usr/share")
	}
	if err != nil {
		fmt.Fprintln(in.stderr, "pgquorum: install the extension:", err)
		return exitFailure
	}
	return exitOK
}

// initCommand writes the files of a new cluster.
func initCommand(_ context.Context, in invocation) int {
	err := scaffold.Run(in.args, "pgquorum:"+cmp.Or(config.Lookup(in.env, "PG_MAJOR"), "18"), in.stdout)
	if err == nil {
		return exitOK
	}
	fmt.Fprintln(in.stderr, "pgquorum init:", err)
	if errors.Is(err, scaffold.ErrUsage) {
		return exitUsage
	}
	return exitFailure
}

// operatorCommand adapts a command of package cli, which talks to the node in this container.
func operatorCommand(f func(context.Context, cli.Call) int, help string) func(context.Context, invocation) int {
	return func(ctx context.Context, in invocation) int {
		call := cli.Call{
			Args: in.args, Help: help, Stdout: in.stdout, Stderr: in.stderr, Version: version,
			Settings: config.RedactedEnv(in.env), Env: config.ClientEnv(in.env),
			Getenv: func(name string) string { return config.Setting(in.env, name, os.ReadFile) },
		}
		if !maySwitchUser {
			return f(ctx, call)
		}
		// docker exec runs as root, and these commands read files that the postgres user can change.
		code := exitFailure
		err := nodeUser(cli.SocketPath(call.Getenv), call.Getenv("PGDATA")).runAs(func() error {
			code = f(ctx, call)
			return nil
		})
		if err != nil {
			fmt.Fprintf(in.stderr, "pgquorum: act as the user of this node: %v\n  run this command as that user, and not as root\n", err)
		}
		return code
	}
}

// maySwitchUser is false in tests, which call run concurrently and must keep their user.
var maySwitchUser bool
