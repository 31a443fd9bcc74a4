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
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/past"
	"github.com/pgquorum/pgquorum/cli"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/entrypoint/signals"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/node/archive"
	"github.com/pgquorum/pgquorum/node/gatewayproc"
	"github.com/pgquorum/pgquorum/node/scrub"
	"github.com/pgquorum/pgquorum/node/tunnelproc"
	"github.com/pgquorum/pgquorum/node/watchdog"
	"github.com/pgquorum/pgquorum/setup/carry"
	"github.com/pgquorum/pgquorum/setup/drift"
	"github.com/pgquorum/pgquorum/setup/scaffold"
	"github.com/pgquorum/pgquorum/setup/starter"
)

// One binary is the container's entrypoint, the operator's command line, and each of the node's child processes. This
// file finds the subcommand for the arguments. Commands for people are described in package command. Most of them are
// requests to the node in the same container, which package cli sends, and the others run in this process. A verbatim
// command gets its arguments unparsed.

// invocation is the arguments, environment and standard streams of a command.
type invocation struct {
	args           []string     // after the command's name
	parsed         command.Args // unless the command is verbatim
	env            []string
	stdin          io.Reader
	stdout, stderr io.Writer
}

func (in invocation) call() cli.Call {
	return cli.Call{
		Args: in.args, Stdout: in.stdout, Stderr: in.stderr, Version: version, InPlace: config.InPlace(in.env),
		Settings: config.RedactedEnv(in.env), Env: config.ClientEnv(in.env),
		Getenv: func(name string) string { return config.Setting(in.env, name, bounded.ReadSettingFile) },
	}
}

type handler func(context.Context, invocation) int

// localCommands are those that need no running node. Package cli has all others.
func localCommands() map[cluster.Op]handler {
	return map[cluster.Op]handler{
		"backups": backupsCommand, "init": initCommand, "run": runCommand, "gateway": gatewayCommand, "kit": kitCommand,
		"extension": extensionCommand, "version": versionCommand, "dump": dumpCommand, "copy": copyCommand,
		cluster.OpAcceptSecret: acceptSecretCommand, cluster.OpLeave: leaveCommand,
	}
}

// hiddenCommands are run by pgquorum itself, by Postgres, by the deploy script, by a pasted file or by the build.
func hiddenCommands() map[string]handler {
	return map[string]handler{
		strings.Join(gatewayproc.Args, " "): nodeGatewayCommand, "watchdog": watchdogCommand, "archive": archiveCommand,
		"wal-get": walGetCommand, "entrypoint": entrypointCommand, "docs": docsCommand, scrub.Command: scrubCommand,
		past.Command: restoreBesideCommand, "ports": portsCommand, "carry": carryCommand, tunnelproc.Command: tunnelsCommand,
		"drift": driftCommand, "provide": provideCommand, starter.Command: starterCommand, guardianCommand: runGuardian, nodeCommand: runNodeInPlace,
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
		return helpCommand(in)
	}
	if args[0] == "--version" {
		args[0] = "version"
	}
	for name, hidden := range hiddenCommands() {
		if rest, found := cutName(args, name); found {
			in.args = rest
			return hidden(ctx, in)
		}
	}
	s, rest, found := findCommand(args)
	if !found {
		return unknownCommand(args, in)
	}
	in.args = rest
	return startCommand(ctx, s, in)
}

// cutName returns the arguments after a command's name, if they begin with it.
func cutName(args []string, name string) (rest []string, found bool) {
	n := min(len(strings.Fields(name)), len(args))
	return args[n:], slices.Equal(args[:n], strings.Fields(name))
}

// findCommand returns the command that args begin with, and its arguments.
func findCommand(args []string) (s command.Spec, rest []string, found bool) {
	for _, s := range command.All() {
		if rest, found := cutName(args, string(s.Op)); found {
			return s, rest, true
		}
	}
	return command.Spec{}, nil, false
}

// startCommand runs a command or prints its help. "run" passes all arguments, even --help, to the image's entrypoint.
func startCommand(ctx context.Context, s command.Spec, in invocation) int {
	local := localCommands()[s.Op]
	var err error
	switch {
	case s.Verbatim && s.Op != "run" && len(in.args) > 0 && in.args[0] == "--help":
		err = command.ErrHelp
	case local == nil:
		return operatorCommand(cli.Command(s.Op))(ctx, in)
	case !s.Verbatim:
		in.parsed, err = s.Parse(in.args, time.Now())
	}
	switch {
	case errors.Is(err, command.ErrHelp):
		fmt.Fprint(in.stdout, s.HelpText())
		return exitOK
	case err != nil:
		fmt.Fprintf(in.stderr, "pgquorum: %v\n%s", err, s.Usage())
		return exitUsage
	}
	return local(ctx, in)
}

func versionCommand(_ context.Context, in invocation) int {
	if !in.parsed.Bool(command.JSON) {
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

// scrubCommand reads a node's pages. Only PID 1 starts it.
func scrubCommand(_ context.Context, in invocation) int {
	if err := scrub.Serve(); err != nil {
		fmt.Fprintf(in.stderr, "pgquorum scrub: %v\n  to check the data, run pgquorum verify\n", err)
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
	if in.parsed.Bool(command.Drops) || in.parsed.Given(command.Since) {
		return dropsCommand(ctx, in)
	}
	list := archive.ListBackups
	if in.parsed.Bool(command.JSON) {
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
	mountTable, _ := os.ReadFile("/proc/self/mountinfo") // init can do without
	err := scaffold.Run(in.parsed, scaffold.Container{
		Image: imagePrefix + cmp.Or(config.Lookup(in.env, "PG_MAJOR"), "18"), UID: unprivilegedUser().UID, Env: in.env, Program: "/proc/self/exe",
		MountTable: string(mountTable), Version: version, GatewayImage: gatewayImage(imagePrefix), Stdin: in.stdin, Stderr: in.stderr,
	}, in.stdout)
	if err == nil {
		return exitOK
	}
	fmt.Fprintln(in.stderr, "pgquorum init:", err)
	if errors.Is(err, scaffold.ErrUsage) {
		return exitUsage
	}
	return exitFailure
}

// provideCommand is the service that gives a pasted file's database the program.
func provideCommand(ctx context.Context, in invocation) int {
	signals, release := signals.Signals()
	defer release()
	_, err := untilStop(ctx, signals, func(ctx context.Context) error { return scaffold.Provide(ctx, in.args) })
	if err != nil {
		fmt.Fprintln(in.stderr, "pgquorum provide:", err)
		return exitFailure
	}
	return exitOK
}

func portsCommand(ctx context.Context, in invocation) int {
	if err := scaffold.Ports(ctx, in.args, in.stdout); err != nil {
		fmt.Fprintln(in.stderr, err)
		return exitFailure
	}
	return exitOK
}

// starterCommand is PID 1 of a container beside the node of a spread project.
func starterCommand(ctx context.Context, in invocation) int {
	signals, release := signals.Signals()
	defer release()
	log, flush := newLogger(config.Config{}, in.stderr)
	defer flush()
	_, err := untilStop(ctx, signals, func(ctx context.Context) error { return starter.Run(ctx, in.args, log) })
	if err != nil {
		fmt.Fprintf(in.stderr, "pgquorum %s: %v\n", starter.Command, err)
		return exitFailure
	}
	return exitOK
}

func carryCommand(_ context.Context, in invocation) int {
	if err := carry.Run(in.args, in.stdin, in.stdout); err != nil {
		fmt.Fprintln(in.stderr, err)
		return exitFailure
	}
	return exitOK
}

func driftCommand(_ context.Context, in invocation) int {
	if err := drift.Run(in.args, version, in.stdin, in.stdout); err != nil {
		fmt.Fprintln(in.stderr, err)
		return exitFailure
	}
	return exitOK
}

// operatorCommand adapts a command of package cli, which talks to the node in this container.
func operatorCommand(f func(context.Context, cli.Call) int) func(context.Context, invocation) int {
	return func(ctx context.Context, in invocation) int {
		call := in.call()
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
