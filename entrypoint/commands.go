// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cli"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/entrypoint/archive"
	"github.com/pgquorum/pgquorum/entrypoint/internal/gatewayproc"
	"github.com/pgquorum/pgquorum/entrypoint/internal/scaffold"
	"github.com/pgquorum/pgquorum/entrypoint/internal/signals"
	"github.com/pgquorum/pgquorum/entrypoint/watchdog"
	"github.com/pgquorum/pgquorum/internal/bounded"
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

	print func(ctx context.Context, in invocation, asJSON bool) int // replaces run for commands that only take --json
}

// section is a group of commands in the help output.
type section struct {
	title    string
	commands []command
}

// sections returns all commands. The cluster operations come from package cluster.
func sections() []section {
	var operations []command
	configuration := []command{
		{name: "config show", help: "show the settings of a node, with their sources and pending restarts", callNode: cli.ConfigShow},
		{name: "config diff", help: "show how the nodes differ, or two versions of the configuration", callNode: cli.ConfigDiff},
		{name: "config history", help: "list the versions of the configuration, with their changes", callNode: cli.ConfigHistory},
		{name: "hba list", help: "list the rules of pg_hba.conf, with their numbers", callNode: cli.HBAList},
	}
	for _, o := range cluster.Operations() {
		c := command{name: string(o.Op), help: o.Help, callNode: cli.OperationCommand(o)}
		if o.Configures {
			configuration = append(configuration, c)
		} else {
			operations = append(operations, c)
		}
	}
	slices.SortStableFunc(configuration, func(a, b command) int { return cmp.Compare(strings.Fields(a.name)[0], strings.Fields(b.name)[0]) })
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
			{name: "client", help: "show the address of the client of backend PID, even behind a gateway", callNode: cli.BackendClient},
			{name: "backups", help: "list what can be restored from PGQUORUM_BACKUP", print: backupsCommand},
			{name: "report", help: "print status, history and settings for a bug report, without secrets", callNode: cli.Report},
			{name: "psql", help: "connect psql to the primary, from any node", argsUsage: "[ARGUMENTS OF psql]", run: operatorCommand(cli.Psql)},
		}},
		{"Manage the cluster", operations},
		{"Configure Postgres", configuration},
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
			{name: "version", help: "print the version", print: versionCommand},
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
	if asksForUsage(args[0]) {
		in.args = args[1:]
		return helpCommand(ctx, in)
	}
	if args[0] == "--version" {
		args[0] = "version"
	}
	c, rest, found := findCommand(args)
	if !found {
		return unknownCommand(args, in)
	}
	in.args = rest
	return c.start(ctx, in)
}

// findCommand returns the command that args begin with, and its arguments.
func findCommand(args []string) (c command, rest []string, found bool) {
	for _, s := range sections() {
		for _, c := range s.commands {
			if n := len(strings.Fields(c.name)); len(args) >= n && strings.Join(args[:n], " ") == c.name {
				return c, args[n:], true
			}
		}
	}
	return command{}, nil, false
}

// start runs a command or prints its usage. "run" passes all arguments, even --help, to the image's entrypoint.
func (c command) start(ctx context.Context, in invocation) int {
	switch {
	case c.callNode != nil:
		return operatorCommand(c.described(c.callNode))(ctx, in)
	case c.print != nil:
		return c.described(c.printer(in))(ctx, cli.Call{Args: in.args, Stdout: in.stdout, Stderr: in.stderr})
	case c.help == "" || c.name == "run" || len(in.args) == 0:
	case in.args[0] == "--help" && c.name == "init": // it describes its own flags
		code := c.run(ctx, in)
		fmt.Fprint(in.stdout, examplesOf(c.name))
		return code
	case in.args[0] == "--help":
		fmt.Fprint(in.stdout, cli.Help(c.help, strings.TrimSpace(c.name+" "+c.argsUsage)), examplesOf(c.name))
		return exitOK
	case c.argsUsage == "" && c.name != "init":
		fmt.Fprintf(in.stderr, "pgquorum: unexpected argument %q\nusage: pgquorum %s\n", in.args[0], c.name)
		return exitUsage
	}
	return c.run(ctx, in)
}

// described gives a command of package cli the texts for its --help.
func (c command) described(f func(context.Context, cli.Call) int) func(context.Context, cli.Call) int {
	return func(ctx context.Context, call cli.Call) int {
		call.Help, call.Examples = c.help, examplesOf(c.name)
		return f(ctx, call)
	}
}

// printer returns c.print as a command of package cli, which parses --json.
func (c command) printer(in invocation) func(context.Context, cli.Call) int {
	return cli.WithJSONFlag(c.name, func(ctx context.Context, asJSON bool) int { return c.print(ctx, in, asJSON) })
}

// completionCommand prints the shell completion script.
func completionCommand(ctx context.Context, in invocation) int {
	commands := map[string]func(context.Context, cli.Call) int{"help": nil}
	for _, c := range listedCommands() {
		if commands[c.name] = c.callNode; c.print != nil {
			commands[c.name] = c.printer(in)
		}
	}
	return operatorCommand(cli.Completion(commands))(ctx, in)
}

func versionCommand(_ context.Context, in invocation, asJSON bool) int {
	if !asJSON {
		fmt.Fprintln(in.stdout, "pgquorum "+version)
	} else if err := json.NewEncoder(in.stdout).Encode(map[string]string{"version": version}); err != nil {
		fmt.Fprintln(in.stderr, "pgquorum: print JSON:", err)
		return exitFailure
	}
	return exitOK
}

// watchdogCommand is the watchdog process. Only PID 1 starts it.
func watchdogCommand(context.Context, invocation) int { return watchdog.Main() }

// archiveCommand is the backup process of a node. Only PID 1 starts it.
func archiveCommand(ctx context.Context, in invocation) int {
	signals, release := signals.Signals()
	defer release()
	_, err := untilStop(ctx, signals, func(ctx context.Context) error {
		flush := func() {}
		defer func() { flush() }()
		return archive.Serve(ctx, in.env, func(level, format string) (log *slog.Logger) {
			log, flush = newLogger(config.Config{LogLevel: level, LogFormat: format}, in.stderr)
			return log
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
func backupsCommand(ctx context.Context, in invocation, asJSON bool) int {
	list := archive.ListBackups
	if asJSON {
		list = archive.BackupsJSON
	}
	if err := list(ctx, in.env, in.stdout); err != nil {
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
	err := scaffold.Run(in.args, imagePrefix+cmp.Or(config.Lookup(in.env, "PG_MAJOR"), "18"), in.stdout)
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
func operatorCommand(f func(context.Context, cli.Call) int) func(context.Context, invocation) int {
	return func(ctx context.Context, in invocation) int {
		call := cli.Call{
			Args: in.args, Stdout: in.stdout, Stderr: in.stderr, Version: version,
			Settings: config.RedactedEnv(in.env), Env: config.ClientEnv(in.env),
			Getenv: func(name string) string { return config.Setting(in.env, name, bounded.ReadSettingFile) },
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
