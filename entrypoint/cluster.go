// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/secrets"
	"github.com/pgquorum/pgquorum/entrypoint/signals"
	"github.com/pgquorum/pgquorum/entrypoint/tune"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/cgroup"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/subprocess"
	"github.com/pgquorum/pgquorum/node"
	"github.com/pgquorum/pgquorum/node/archive"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// This file is the life of a container that is a member of a cluster: it reads the settings, has member.go prepare the
// volume, translates the settings into the options of package node, and runs that until the container stops.

// startupTime is after how long a member gives back the pages of the program that only its start has needed.
const startupTime = 15 * time.Second

// runClusterMode runs a cluster member until its container ends. As root it does only what needs root: it reads the
// settings and secrets, makes the directories and takes the volume's lock. Everything else runs as the image's postgres
// user.
func runClusterMode(ctx context.Context, args []string, in invocation) int {
	signals, uncatch := signals.Signals()
	defer uncatch()
	hostname, err := os.Hostname()
	if err != nil {
		fmt.Fprintf(in.stderr, "error: read the hostname: %v\n", err)
		return exitFailure
	}
	files := secrets.NewFiles(in.env)
	cfg, warnings, err := parseMember(ctx, in.env, args, hostname, files.Read)
	if err == nil {
		err = archive.CheckConfig(&cfg)
	}
	if err != nil {
		fmt.Fprintln(in.stderr, err)
		if bad, ok := errors.AsType[*config.Error](err); ok {
			return bad.ExitCode()
		}
		return exitConfig
	}
	m := &member{cfg: cfg, in: in}
	defer m.openLog(warnings)()
	m.followSecrets(args, hostname, files)
	in = m.in // its outputs now go through the log's queue
	if d := cfg.LongStopDuration(); d > 0 {
		m.log.Info("a planned stop may take long: the container's stop grace period has to be longer (Docker's default: 10s)", "up_to", d.String())
	}
	defer m.lock.Close()
	if err := m.startReaper(); err != nil {
		m.log.Error("start", "err", err)
		return exitFailure
	}
	defer m.children.Close()
	asRoot := os.Geteuid() == 0
	stopped, err := untilStop(ctx, signals, m.prepare)
	switch {
	case stopped != 0: // a requested stop exits with 0, even this early
		return exitOK
	case err == nil:
		if how := secretExposure(in.env, asRoot); how != "" && !cfg.Witness() {
			m.log.Warn("configuration", "reason", how)
		}
		defer time.AfterFunc(startupTime, subprocess.ReleaseMemory).Stop()
		return m.run(ctx, signals)
	}
	if bad, ok := errors.AsType[*config.Error](err); ok {
		fmt.Fprintln(in.stderr, bad)
		return bad.ExitCode()
	}
	fmt.Fprintf(in.stderr, "error: %v\n", err)
	switch {
	case errors.Is(err, errLocked):
		return exitTemp
	case errors.Is(err, errEnvironment):
		return exitConfig
	}
	return exitFailure
}

// openLog puts the member's log and outputs behind a queue, and logs the start. flush writes what is left at the exit.
func (m *member) openLog(warnings []config.Warning) (flush func()) {
	lines := queueOutput(&m.in)
	log, flushCounts := newLogger(m.cfg, lines)
	m.log, m.logQueue = log, lines.Queue
	log.Info("starting pgquorum", "version", version, "node", string(m.cfg.Self.Name))
	for _, w := range warnings {
		log.Warn("configuration", "reason", string(w))
	}
	return func() {
		flushCounts()
		lines.Flush()
	}
}

// followSecrets lets the node read its secret files again.
func (m *member) followSecrets(args []string, hostname string, files *secrets.Files) {
	env := m.in.env
	parse := memberParser(env, args, hostname, files)
	m.reread = files.Source(m.cfg, func() (config.Config, error) { return parse(env) })
}

// startReaper prepares for children, whose output goes through the log's queue.
func (m *member) startReaper() (err error) {
	m.children, err = proc.New(proc.Options{Logger: m.log, Nice: childrenNice(), Stdout: m.in.stdout, Stderr: m.in.stderr})
	return err
}

// secretExposure returns how PGQUORUM_SECRET can be read from SQL, or "". SQL reads server files as the postgres user,
// which is also our user by now.
func secretExposure(env []string, asRoot bool) string {
	const who = " can be read from SQL by superusers and members of pg_read_server_files, who could then join the cluster: "
	if !asRoot {
		return "PGQUORUM_SECRET" + who + "start the container as root, without --user; Postgres never runs as root"
	}
	for _, name := range []string{"PGQUORUM_SECRET_FILE", "PGQUORUM_SECRET_ALSO_FILE"} {
		path := config.Setting(env, name, bounded.ReadSettingFile)
		if checkReadable(path) == nil {
			return path + " (" + name + ")" + who + "let only root read it (chmod 0400; for a secret of Swarm, mode: 0400)"
		}
	}
	return ""
}

// ignoredRestoreWarning returns a warning if PGQUORUM_RESTORE is set and has no effect. An operator who started a node
// on an old volume must not mistake the old cluster for the restored one.
func ignoredRestoreWarning(moment, stateDir, dataDir string) string {
	unfinished, _ := datadir.New(datadir.Options{Path: dataDir, State: stateDir}).InitUnfinished()
	if moment == "" || unfinished || !fsinfo.HasEntry(filepath.Join(dataDir, "PG_VERSION")) {
		return ""
	}
	return "PGQUORUM_RESTORE has no effect, because this node had data when it started. If you expected a restore now, this is the old data: " +
		"move the volumes of all nodes aside, and start again. If the restore was done earlier, remove the variable"
}

// run runs the node, and returns the exit code. After `pgquorum leave` has ended the cluster, the remaining steps on
// the volume are taken, and a node runs again: an idle one, or one that forms another cluster.
func (m *member) run(ctx context.Context, signals <-chan os.Signal) int {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := make(chan struct{}, 8)
	reload := make(chan struct{}, 1)
	go clusterSignals(ctx, signals, stop, reload, m.in.stderr)
	// departure is the record of a `pgquorum leave` that was found on the volume at the start.
	for left := m.departure != nil; ; {
		if left {
			if stopped, err := (departing{m}).complete(ctx, stop); err != nil {
				m.log.Error("node exiting", "err", err)
				return exitFailure
			} else if stopped {
				return exitOK
			}
		}
		var code int
		code, left = m.runNode(ctx, stop, reload)
		if m.hasGrown {
			if err := m.continueAsGrown(); err != nil {
				m.log.Error("node exiting", "err", err)
				return exitFailure
			}
		} else if !left {
			return code
		}
	}
}

// runNode runs the node until it stops, or has left its cluster.
func (m *member) runNode(ctx context.Context, stop, reload <-chan struct{}) (code int, left bool) {
	opt := m.options()
	opt.Agent.RestoreIgnored = ignoredRestoreWarning(m.standingRestore(), m.stateDir, m.dataDir)
	if opt.Agent.RestoreIgnored != "" {
		m.log.Warn("configuration", "reason", opt.Agent.RestoreIgnored)
	}
	opt.Postgres.Tune = tunedSettings(m.cfg, m.log)
	opt.Postgres.StandbyFeedback = m.cfg.StandbyFeedback && m.cfg.Follow.Empty()
	opt.Postgres.ManualReindex = !m.cfg.Reindex
	opt.Stop, opt.Reload = stop, reload
	// lastEnd is the end of a cluster that this volume has left, which the node tells to members that have missed it.
	opt.LastEnd, opt.Secrets = m.lastEnd, m.secrets
	opt.Left = func(k *secrets.Keeper) { left, m.secrets = true, k }
	opt.Grown = func() { m.hasGrown = true }
	code = node.Run(ctx, opt)
	return code, left
}

func (m *member) options() node.Options {
	cfg, children := m.cfg, m.children
	names := make([]cluster.NodeName, 0, len(cfg.Members))
	for _, p := range cfg.Members {
		names = append(names, p.Name)
	}
	mode := cluster.ModeQuorum
	if cfg.Durability == "async" {
		mode = cluster.ModeAsync
	}
	// What the nodes compare with each other when they form the cluster.
	formed := cluster.FormationSettings{
		Cluster: cfg.Cluster, Peers: sortedNames(names), LeaseMS: cfg.Lease.Milliseconds(), Mode: mode,
		FastOff: !cfg.FastFailover, MaxLag: uint64(cfg.MaxLag), Paused: cfg.Failover == "manual", Restore: cfg.Restore,
	}
	return node.Options{
		Agent: agent.Options{
			Self: m.id.incarnation, Name: cfg.Self.Name, Program: cluster.Program{Level: cluster.Level, Version: version},
			Boot: m.id.boot, Boots: m.id.boots, Port: cmp.Or(cfg.AdvertisePort, cfg.ServerPort()), Ephemeral: m.volumeProblem,
			Witness: cfg.Witness(), Learner: cfg.Role == config.RoleLearner, Priority: cfg.Priority, LeaseMS: formed.LeaseMS, Mode: mode,
			Degrade:     cfg.Degrade,
			CommitLimit: time.Duration(cfg.CommitTimeout), KeepSlowPrimary: !cfg.ReplaceSlow,
			Archive: cfg.Backup != "" && !cfg.Witness(), InPlace: cfg.InPlace,
			Drain: cfg.Drain, StopTimeout: cfg.StopTimeout, StopGuard: cfg.StopGuard, StopSmart: cfg.StopMode == "smart",
			Rejoin: cluster.Rejoin{
				NoRewind: !slices.Contains(cfg.Rejoin, "rewind"), NoClone: !slices.Contains(cfg.Rejoin, "clone"),
			},
		},
		Postgres: pgctl.Options{
			DataDir: m.dataDir, StateDir: m.stateDir, RunDir: m.runDir, BinDir: m.binDir, Major: m.major,
			ServerArgs: cfg.Args, Env: m.serverEnv(), OSUser: m.user.Name, Children: children, Log: m.log,
			Stdout: m.in.stdout, Stderr: m.in.stderr,
			Node: cfg.Self.Name, Incarnation: m.id.incarnation,
			ReplUser: cfg.ReplicationUser, ReplTLS: cfg.ReplicationTLS, ReplFrom: cfg.HBAReplication, ReservedPorts: reservedPorts(cfg),
			Superuser: cfg.Postgres.User, Entrypoint: cfg.Entrypoint, KeepOld: cfg.RejoinKeep, Lost: m.ephemeralReason,
			InPlace: inPlaceOptions(cfg),
		},
		// Old is data that was found on the volume, and Reread reads the settings again, for secrets that have changed.
		Config: cfg, Formed: formed, RestoresOnce: m.restoresOnce, Old: m.old, Reread: m.reread,
		Registered: m.id.markRegistered, KernelBoot: m.id.kernelBootID, PID1: children.Scope().Own,
		Children: children, Log: m.log, LogQueue: m.logQueue, Report: m.report,
		Reincarnate: func() (cluster.Incarnation, error) { return newIncarnation(m.stateDir, cfg.Role) },
	}
}

// tunedSettings returns the source of the defaults of PGQUORUM_TUNE, or nil.
func tunedSettings(cfg config.Config, log *slog.Logger) func(user map[string]string) []guc.Setting {
	if !cfg.Tune || cfg.Witness() {
		return nil
	}
	helpers := 0 // our own child processes, which share the container's memory with Postgres
	if cfg.GatewayPort != 0 {
		helpers++
	}
	if cfg.Backup != "" {
		helpers++
	}
	return tune.Tuner(helpers, log)
}

// reservedPorts are those of our own listeners. config has compared them with Postgres' command line, but not with its files.
func reservedPorts(cfg config.Config) map[int]string {
	ports := map[int]string{cfg.RaftPort: "PGQUORUM_RAFT_PORT", cfg.APIPort: "PGQUORUM_API_PORT"}
	if cfg.InPlace {
		delete(ports, cfg.RaftPort)
	}
	for i := 0; i < 3 && cfg.GatewayPort != 0; i++ {
		ports[cfg.GatewayPort+i] = "PGQUORUM_GATEWAY_PORT"
	}
	return ports
}

func sortedNames(names []cluster.NodeName) []cluster.NodeName {
	names = slices.Clone(names)
	slices.Sort(names)
	return names
}

// childrenNice puts PID 1 and the watchdog ahead of hundreds of backends. Peers learn of a killed container only when the
// watchdog has had the CPU to exit. It is zero where Postgres would fall behind the host's other programs too.
func childrenNice() int {
	if os.Getpid() == 1 && cgroup.SharesCPU(cgroup.Dir) {
		return 10
	}
	return 0
}
