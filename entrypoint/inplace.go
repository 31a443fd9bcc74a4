// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/backup/restoreorder"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/entrypoint/signals"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/node"
	"github.com/pgquorum/pgquorum/node/guardian"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/volume"
	"github.com/pgquorum/pgquorum/volume/departure"
)

// This file connects package guardian, which is PID 1 of a node in place, to the container.

// The hidden commands of the guardian and of its child. Their arguments are those of postgres.
const guardianCommand, nodeCommand = "in-place", "in-place-node"

// placedVolume is the volume of a node in place.
type placedVolume struct {
	env, args []string
	asked     volume.Request
	layout    volume.Layout
	fills     bool           // a restore or a standby cluster is ordered
	found     volume.Fitness // at the time of findVolume
}

// findVolume reads an order without parsing it: one with a mistake must keep initdb out too.
func findVolume(env []string) placedVolume {
	setting := func(name string) string {
		return cmp.Or(config.Lookup(env, "COMPOSE_"+name), config.Lookup(env, name), config.Lookup(env, name+"_FILE"))
	}
	order, err := restoreorder.Order(setting("PGQUORUM_RESTORE_ONCE")).Target()
	v := placedVolume{env: env, fills: err != nil || order+setting("PGQUORUM_RESTORE")+setting("PGQUORUM_FOLLOW") != ""}
	v.asked, _ = volumeRequest(env, config.Lookup(env, "PGDATA"))
	facts, err := inspectVolume(v.asked)
	v.layout = volume.FindLayout(v.asked, facts)
	v.found = v.fitness(facts, err)
	return v
}

// fitness judges the result of inspectVolume.
func (v placedVolume) fitness(facts volume.Facts, err error) volume.Fitness {
	if !filepath.IsAbs(v.asked.DataDir) {
		return volume.Fitness{NoNode: "PGDATA is not set to an absolute path: set it to the data directory", Script: true}
	}
	if err == nil {
		return v.layout.FitnessInPlace(v.asked, facts, v.fills)
	}
	if v.fills {
		return volume.Fitness{NoNode: err.Error(), NoPlain: err.Error()}
	}
	// The image's script may repair the owner of the files. Postgres starts only on a data directory that it can read.
	return volume.Fitness{NoNode: err.Error(), Script: true}
}

// Postmaster implements guardian.Volume.
func (v placedVolume) Postmaster() int { return pgctl.RunningPostmaster(v.layout.DataDir) }

// NoPlain implements guardian.Volume.
func (v placedVolume) NoPlain() string { return v.fitness(inspectVolume(v.asked)).NoPlain }

// Refound implements guardian.Volume.
func (v placedVolume) Refound() error { return departure.Forget(v.layout.StateDir) }

// Plain implements guardian.Volume.
func (v placedVolume) Plain() proc.Spec {
	// The plain server was PID 1, and takes a file with its own PID for a stale one.
	_ = durable.Remove(filepath.Join(v.layout.DataDir, "postmaster.pid")) // Postgres reports what is in its way
	sockets, _ := filepath.Glob(filepath.Join(socketDir, ".s.PGSQL.*.lock"))
	_ = durable.Remove(sockets...)
	path, _ := imagePostgres(v.env) // the start reports that there is none
	return proc.Spec{Path: path, Args: v.args, Env: config.PlainEnv(v.env), Stdout: os.Stdout, Stderr: os.Stderr, Setpgid: true}
}

// runGuardian is PID 1 of a node in place.
func runGuardian(ctx context.Context, in invocation) int {
	caught, _ := signals.Signals()
	warn := func(format string, a ...any) { fmt.Fprintf(in.stderr, "pgquorum: "+format+"\n", a...) }
	v, user := findVolume(in.env), unprivilegedUser()
	if os.Geteuid() == 0 { // no script of the image has run
		err := cmp.Or(user.makeDatabaseDirs(v.layout.DataDir, config.Lookup(in.env, "POSTGRES_INITDB_WALDIR")), user.dropPrivileges())
		if err != nil {
			warn("error: %v", err)
			return exitFailure
		}
		in.env = withHome(in.env, user.Home)
	}
	_ = setDumpable(!config.HasSecrets(in.env)) // scripts write to /proc/1/fd/1
	v.env, v.args = withPGDATA(in.env, v.layout.DataDir), in.args
	var lock volumeLock
	defer lock.Close()
	if code, ok := lockSingle(ctx, &lock, v.layout.DataDir, caught, warn); !ok {
		return code
	}
	children, err := proc.New(proc.Options{})
	if err != nil {
		warn("error: %v", err)
		return exitFailure
	}
	defer children.Close()
	// The PID in a file of an earlier container may be that of a process in this one.
	_ = durable.Remove(filepath.Join(v.layout.DataDir, "postmaster.pid")) // the node reports a volume that it cannot write
	cfg, _ := config.ParseValid(v.env, bounded.ReadSettingFile)           // and every mistake
	log, flush := newLogger(cfg, in.stderr)
	defer flush()
	in.env = v.env
	reporter := member{cfg: cfg, in: in, log: slog.New(slog.DiscardHandler), children: children, user: user, dataDir: v.layout.DataDir}
	g := guardian.Guardian{
		Children: children, Signals: caught, Log: log, Volume: v, Patient: cfg.AdoptChecksums, Explain: reporter.explain(log),
		Node: proc.Spec{Path: ownProgram(), Name: "pgquorum", Args: slices.Concat([]string{nodeCommand}, in.args), Env: v.env, Stdout: os.Stdout, Stderr: os.Stderr, Setpgid: true},
	}
	return g.Run()
}

// explain returns what runs an inactive node in the guardian, for the status and the webhook.
func (m *member) explain(log *slog.Logger) func(ctx context.Context, why string, serves bool) {
	return func(ctx context.Context, why string, serves bool) {
		m.old = node.ExistingData{Waits: why, Member: true, Plain: serves}
		m.report = func(r guardian.Report) {
			if r.Outcome != guardian.Stopped {
				log.Warn("the status and the webhook are unavailable", "reason", r.Why)
			}
		}
		if m.stateDir == "" { // the webhook remembers there what it has sent
			if err := m.prepareInactive(); err != nil {
				m.report(guardian.Report{Why: err.Error()})
				return
			}
		}
		node.Run(ctx, m.options())
	}
}
