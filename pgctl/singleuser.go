// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/server/pgconfig"
)

// Some work needs Postgres while no client or standby may reach it, or before pgquorum has a role to log in with: crash
// recovery before a rewind, the end of a restore, creating or dropping that role. It is done by `postgres --single`,
// which opens no socket and needs no authentication, with the same generated configuration files as an ordinary start.

// singlePrompt is what a single-user server prints, in any language, once it has entered its database.
const singlePrompt = "backend> "

// singleUserPreamble sets what our statements rely on, regardless of the configuration.
const singleUserPreamble = "SET search_path = pg_catalog, pg_temp\nSET ROLE NONE\nSET default_transaction_read_only = off\nSET synchronous_commit = local\n"

// runSingleUser runs statements, one per line, in single-user mode, in the first database that exists, starting with
// template1 (PROTOCOL 12.6). Crash recovery runs first. All WAL is kept, because a rewind may need segments that the
// checkpoint would recycle. settings, as name=value, override all others.
func (p *Postgres) runSingleUser(ctx context.Context, input string, settings ...string) (string, error) {
	choices, _ := p.databases.candidates()
	var first error
	for _, db := range slices.Insert(slices.DeleteFunc(choices, func(db string) bool { return db == templateDB }), 0, templateDB) {
		var out string
		err := p.config.RunSingleUser(ctx, func() (refused bool, err error) {
			out, err = p.runSingleUserIn(ctx, db, input, settings...)
			return exitedByItself(err) && !strings.Contains(out, singlePrompt), err
		})
		if err == nil || strings.Contains(out, singlePrompt) {
			return out, err
		}
		if first == nil {
			first = err
		}
		// Any other failure would only come again, perhaps after a long recovery.
		if e, ok := errors.AsType[*toolError](err); !ok || !strings.Contains(e.stderr, db) {
			return out, err
		}
	}
	return "", first
}

func (p *Postgres) runSingleUserIn(ctx context.Context, db, input string, settings ...string) (string, error) {
	if p.Running() {
		return "", errors.New("run a single-user server: postgres is running")
	}
	if err := p.checkNoForeignPostmaster(); err != nil {
		return "", err
	}
	if err := durable.Remove(p.dataFile("postmaster.pid")); err != nil {
		return "", err
	}
	// ALTER SYSTEM must not override the settings that pgquorum manages.
	if _, err := p.config.StripAutoConf(); err != nil {
		return "", err
	}
	if err := p.config.WriteFiles(pgconfig.StartSpec{Settings: StandbySettings(), GateClosed: true, KeepWAL: true}); err != nil {
		return "", err
	}
	args := append([]string{"--single"}, p.config.Args.Keep...)
	args = append(args, p.config.FileArgs()...)
	// No standby would ever acknowledge a commit, and the logging collector needs a postmaster.
	args = append(args, "-c", "synchronous_commit=local", "-c", "wal_keep_size="+pgconfig.KeepAllWAL, "-c", "log_min_messages=warning", "-c", "logging_collector=off",
		"-c", "log_destination=stderr", "-c", "log_statement=none", "-c", "log_min_error_statement=panic",
		"-c", "exit_on_error=on", "-c", "session_preload_libraries=", "-c", "local_preload_libraries=")
	for _, s := range settings {
		args = append(args, "-c", s)
	}
	args = append(args, "--", db) // a name may begin with a minus: -r would write into any file
	if input != "" {
		input = singleUserPreamble + input
	}
	return p.runTool(ctx, toolSpec{name: "postgres", args: args, env: p.envWithUserName(), input: input})
}
