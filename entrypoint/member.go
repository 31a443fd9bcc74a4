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
	"strings"

	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/secrets"
	"github.com/pgquorum/pgquorum/internal/logqueue"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/node"
	"github.com/pgquorum/pgquorum/node/guardian"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/volume"
	"github.com/pgquorum/pgquorum/volume/departure"
)

// A container starts as root, and a node runs as the postgres user. This file has the steps in between, in their order:
// check the image, find the data, lock the volume, create and chown the directories, give up root, and load the node's
// identity. A witness only votes, and needs no more than a state directory.
//
// Two cases leave early. If the volume needs an operator's decision, the node runs inactive: it only reports why. And
// if `pgquorum leave` has ended the cluster (a departure), the volume may be a single server's again.

// errEnvironment marks a problem with the container rather than with the configuration. The exit code is 78, and
// nothing has been changed.
var errEnvironment = errors.New("the container cannot be a cluster member")

// member is what is prepared, mostly as root, before the node runs.
type member struct {
	cfg config.Config
	in  invocation
	log *slog.Logger

	logQueue *logqueue.Queue
	children *proc.Children
	reread   secrets.Source        // reads the secret files again
	secrets  *secrets.Keeper       // of the node that has left its cluster in this process; nil: none has
	report   func(guardian.Report) // only in place

	lock          volumeLock
	user          osUser
	id            identity
	dataDir       string
	binDir        string
	major         int // of the image's Postgres
	runDir        string
	stateDir      string
	old           node.ExistingData // data to take into the cluster, or why the node stays inactive
	volumeProblem string            // reported in the status
	restoresOnce  bool              // cfg.Restore is that of PGQUORUM_RESTORE_ONCE

	hasGrown bool // the last node has adopted the data of a node in place

	origin    string            // where a single server has had the data; empty: nowhere, or recorded by an earlier start
	departure *departure.Record // nil: there is none to attend to
	lastEnd   *cluster.Demotion // of the cluster that the volume has left
}

// prepare does everything that needs root, then switches to the postgres user.
func (m *member) prepare(ctx context.Context) error {
	if err := m.readRestoreOrder(); err != nil { // PGQUORUM_RESTORE_ONCE
		return err
	}
	if m.cfg.Witness() {
		return m.prepareWitness(ctx)
	}
	var err error
	if m.user, err = findUser(os.ReadFile); err != nil {
		return err
	}
	if m.binDir, err = binDir(m.in.env); err != nil {
		return err
	}
	if err := m.checkMajor(ctx); err != nil {
		return err
	}
	if !m.checkMount() { // the user's compose file has moved the volume to another mount point
		return m.prepareInactive()
	}
	if err := m.completeAside(); err != nil {
		return err
	}
	if err := m.locateDataDir(ctx); err != nil {
		return err
	}
	if d := (departing{m}); d.holdsVolume() { // the volume has left its cluster, and is no member's here
		return d.prepare(ctx)
	}
	if m.old.Waits != "" { // why an operator has to decide about the volume
		m.departure = nil
		return m.prepareInactive()
	}
	if err := m.lockVolume(ctx); err != nil {
		return err
	}
	// A volume that has left one cluster is prepared for the next.
	if err := (departing{m}).freeVolume(ctx); err != nil {
		return err
	}
	if err := m.recordOrigin(); err != nil {
		return err
	}
	if err := m.makeDirectories(); err != nil {
		return err
	}
	if err := m.user.runAs(m.prepareGrowth); err != nil {
		return err
	}
	m.renewGuards() // files that keep a replaced single server from creating an empty database
	m.takeOverBackups()
	m.installExtension()
	if err := m.runPrestart(ctx); err != nil {
		return err
	}
	if err := m.user.dropPrivileges(); err != nil {
		return err
	}
	if m.id, err = loadIdentity(m.stateDir, m.cfg.Role); err != nil {
		return err
	}
	return volume.Layout{DataDir: m.dataDir, StateDir: m.stateDir}.RecordDataDir()
}

// checkMajor refuses an image with a Postgres whose files and settings we do not know, before the volume is touched.
func (m *member) checkMajor(ctx context.Context) error {
	out, err := askVersion(ctx, m.children, m.binDir, m.in.env, m.in.stderr)
	if err != nil {
		return err
	}
	major, err := kit.ParseMajor(out)
	if err != nil {
		return fmt.Errorf("%w: %w", errEnvironment, err)
	}
	return m.takeMajor(major)
}

// takeMajor is checkMajor for a version that is known.
func (m *member) takeMajor(major int) error {
	if err := pgmajors.Check(major); err != nil {
		return fmt.Errorf("%w: %w", errEnvironment, err)
	}
	m.major = major
	if major < pgmajors.Oldest {
		m.log.Warn("configuration", "reason", fmt.Sprintf("this image has Postgres %d, which is not supported: use %s", major, pgmajors.Supported()))
	}
	return nil
}

// prepareWitness prepares a node without Postgres. Its image may have nothing but this program.
func (m *member) prepareWitness(ctx context.Context) error {
	m.user = unprivilegedUser()
	m.stateDir = cmp.Or(m.cfg.StateDir, volume.WitnessStateDir)
	if why := m.ephemeralReason(m.stateDir); why != "" {
		return fmt.Errorf("%w: state directory %s %s: this node would forget its votes\n  mount a named volume, or a directory of the host, at %s",
			errEnvironment, m.stateDir, why, filepath.Dir(m.stateDir))
	}
	data, err := volume.WitnessDataDir(m.stateDir)
	if err == nil && data != "" {
		err = fmt.Errorf("there is Postgres data in %s, but a witness must have none\n  move this volume aside, or run it without PGQUORUM_ROLE=witness", data)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errEnvironment, err)
	}
	if err := m.lockVolume(ctx); err != nil {
		return err
	}
	d := departing{m}
	if err := d.load(); err != nil {
		return err
	}
	if d.holdsVolume() {
		return d.prepare(ctx)
	}
	if err := d.freeVolume(ctx); err != nil {
		return err
	}
	if err := m.chooseSocketDir(); err != nil {
		return fmt.Errorf("%w: %w", errEnvironment, err)
	}
	if err := m.user.dropPrivileges(); err != nil {
		return err
	}
	m.id, err = loadIdentity(m.stateDir, m.cfg.Role)
	return err
}

// makeDirectories creates a node's directories and chowns them to the postgres user. It leaves alone what that user
// already owns.
func (m *member) makeDirectories() error {
	// Clones are made next to the data directory. If that is a mount point, its parent is not ours.
	if parent := filepath.Dir(m.dataDir); parent != "/" && !volume.IsMountPoint(m.dataDir) {
		if err := m.user.makeDir(parent, 0o755); err != nil {
			return err
		}
		if err := m.user.runAs(func() error { return ensureOwnerAccess(parent) }); err != nil {
			m.log.Warn("configuration", "reason", "no clone can be created next to the data directory: "+err.Error())
		}
	}
	if err := m.user.makeDatabaseDirs(m.dataDir, m.cfg.Postgres.InitdbWALDir); err != nil {
		return err
	}
	if err := m.user.chown(m.old.Adopt, true); err != nil { // a single server's data that is to be adopted
		return err
	}
	if !m.tryRunDir(runtimeDir) {
		m.runDir = m.statePath("run")
		return m.user.makeDir(m.runDir, 0o700)
	}
	return nil
}

// installExtension does for a program that is mounted into an image what a Dockerfile does with pgquorum extension.
func (m *member) installExtension() {
	program, err := os.Executable()
	if err != nil || (!volume.IsMountPoint(program) && !m.cfg.InPlace) {
		return
	}
	if err := sql.Install(m.binDir, "/usr/share"); err != nil {
		first, _, _ := strings.Cut(err.Error(), "\n")
		if m.cfg.InPlace { // the plain server had none either
			m.log.Info("CREATE EXTENSION pgquorum will fail", "reason", first)
			return
		}
		m.log.Warn("configuration", "reason", "CREATE EXTENSION pgquorum will fail, unless you repeat init with --build: "+first)
	}
}

func (m *member) statePath(name string) string { return filepath.Join(m.stateDir, name) }

// serverEnv returns the environment of Postgres and its tools.
func (m *member) serverEnv() []string {
	env := m.cfg.InitEnv(m.in.env, m.user.Home)
	if m.dataDir != "" { // for users' commands, such as archive_command
		env = withVariable(env, "PGDATA", m.dataDir)
	}
	// The postmaster's children then raise their own OOM score, so that the kernel prefers them to it and to PID 1.
	if config.Lookup(env, "PG_OOM_ADJUST_FILE") == "" && config.Lookup(env, "PG_OOM_ADJUST_VALUE") == "" {
		env = append(env, "PG_OOM_ADJUST_FILE=/proc/self/oom_score_adj", "PG_OOM_ADJUST_VALUE=200")
	}
	return env
}
