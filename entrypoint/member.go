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
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/entrypoint/node"
	"github.com/pgquorum/pgquorum/entrypoint/volume"
	"github.com/pgquorum/pgquorum/pgctl/proc"
)

// errEnvironment marks an error in the container's surroundings, not in its settings. It ends with code 78, and has changed
// nothing.
var errEnvironment = errors.New("the container cannot be a cluster member")

// member is what is prepared, mostly as root, before the node runs.
type member struct {
	cfg config.Config
	in  invocation
	log *slog.Logger

	children *proc.Children

	lock          volumeLock
	user          osUser
	id            identity
	dataDir       string
	binDir        string
	runDir        string
	stateDir      string
	old           node.Old
	volumeProblem string // with the volume
}

const (
	runtimeDir = "/run/pgquorum"
	socketDir  = "/var/run/postgresql" // the base image's
)

// prepare does what only root may do, and becomes Postgres' user.
func (m *member) prepare(ctx context.Context) error {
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
	if err := m.locateDataDir(ctx); err != nil {
		return err
	}
	if m.old.Waits != "" {
		return m.prepareInactive()
	}
	if err := m.lockVolume(ctx); err != nil {
		return err
	}
	if err := m.makeDirectories(); err != nil {
		return err
	}
	if err := m.runPrestart(ctx); err != nil {
		return err
	}
	if err := m.user.dropPrivileges(); err != nil {
		return err
	}
	if m.id, err = loadIdentity(m.stateDir, m.cfg.Role); err != nil {
		return err
	}
	return volume.Layout{DataDir: m.dataDir, StateDir: m.stateDir}.Remember()
}

// runPrestart runs the user's command for each start, and checks what it may have written.
func (m *member) runPrestart(ctx context.Context) error {
	if err := runPrestart(ctx, m.children, m.cfg.Prestart, m.in, m.dataDir); err != nil {
		return err
	}
	return m.cfg.CheckFiles(os.ReadFile)
}

// prepareWitness prepares a node without Postgres. Its image may have nothing but this program.
func (m *member) prepareWitness(ctx context.Context) error {
	m.user = unprivilegedUser()
	m.stateDir = cmp.Or(m.cfg.StateDir, volume.Witness)
	if why := m.ephemeralReason(m.stateDir); why != "" {
		return fmt.Errorf("%w: state directory %s %s: this node would forget its votes\n  mount a named volume, or a directory of the host, at %s",
			errEnvironment, m.stateDir, why, filepath.Dir(m.stateDir))
	}
	data, err := volume.Neighbour(m.stateDir)
	if err == nil && data != "" {
		err = fmt.Errorf("there are data of Postgres in %s, and a witness has none\n  give it an empty volume, or run it without PGQUORUM_ROLE=witness", data)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errEnvironment, err)
	}
	if err := m.lockVolume(ctx); err != nil {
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

// lockVolume makes the state directory, and keeps other containers off this volume as long as we run (PROTOCOL 9.11). The lock on
// a file in the state directory keeps off other members, the one on the data directory a container in single mode.
func (m *member) lockVolume(ctx context.Context) error {
	if len(m.lock.files) > 0 {
		return nil
	}
	if m.old.Adopt != "" { // the volume's root may belong to another image's user, and root may not write there without DAC_OVERRIDE
		if err := m.user.chown(filepath.Dir(m.stateDir), false); err != nil {
			return err
		}
	}
	if err := m.user.makeDir(m.stateDir, 0o700); err != nil {
		return fmt.Errorf("%w: %w (as user id %d, for which the volume has to be writable)", errEnvironment, err, os.Geteuid())
	}
	if err := m.user.chown(m.stateDir, true); err != nil {
		return err
	}
	info, err := os.Stat(m.stateDir)
	if err != nil {
		return err
	}
	if owner := ownerUID(info); owner != m.user.UID {
		return fmt.Errorf("%w: the state directory %s belongs to user id %d, but this container runs as %d",
			errEnvironment, m.stateDir, owner, m.user.UID)
	}
	lock := m.statePath(lockFile)
	if err := m.user.runAs(func() error {
		f, err := os.OpenFile(lock, os.O_CREATE|os.O_RDWR, 0o600)
		if err != nil {
			return err
		}
		return errors.Join(f.Close(), os.Chmod(m.stateDir, 0o700))
	}); err != nil {
		return fmt.Errorf("make the volume's lock: %w", err)
	}
	for _, path := range slices.Compact([]string{lock, m.dataDir, m.old.Adopt}) { // a second lock on one path would wait for the first
		if path == "" {
			continue
		}
		err := m.lock.acquire(ctx, path, lockWait, func() {
			m.log.Warn("volume is in use by another container, waiting for it to stop", "path", path, "wait", lockWait.String())
		})
		switch {
		case path == m.dataDir && errors.Is(err, os.ErrNotExist):
		case errors.Is(err, errLocked):
			return fmt.Errorf("%w: %s", errLocked, volumeInUseMessage(path))
		case locksUnsupported(err):
			m.log.Warn("no protection against a second container: the volume's file system has no locks", "path", path, "err", err)
		case err != nil:
			return err
		}
	}
	return nil
}

// locksUnsupported reports whether the file system has no locks, as some network file systems.
func locksUnsupported(err error) bool {
	return errors.Is(err, syscall.ENOLCK) || errors.Is(err, syscall.EBADF) || errors.Is(err, syscall.EOPNOTSUPP) || errors.Is(err, syscall.ENOSYS)
}

// makeDirectories makes the directories that a node needs and gives them to Postgres' user. It changes nothing that exists already
// and belongs to that user.
func (m *member) makeDirectories() error {
	// Clones are made beside the data directory. Where that is a mount of its own, what is above it is not ours.
	if parent := filepath.Dir(m.dataDir); parent != "/" && !volume.Mounted(m.dataDir) {
		if err := m.user.makeDir(parent, 0o755); err != nil {
			return err
		}
		if err := m.user.runAs(func() error { return ensureOwnerAccess(parent) }); err != nil {
			m.log.Warn("configuration", "reason", "no copy of the data can be made beside them: "+err.Error())
		}
	}
	if err := m.user.makeDatabaseDirs(m.dataDir, m.cfg.Postgres.InitdbWALDir); err != nil {
		return err
	}
	if err := m.user.chown(m.old.Adopt, true); err != nil {
		return err
	}
	if !m.tryRunDir(runtimeDir) {
		m.runDir = m.statePath("run")
		return m.user.makeDir(m.runDir, 0o700)
	}
	return nil
}

// tryRunDir chooses a directory for the sockets, and reports whether it can be used.
func (m *member) tryRunDir(dir string) bool {
	m.runDir = dir
	return m.user.makeDir(dir, 0o700) == nil && m.user.runAs(func() error { return checkWritable(dir) }) == nil
}

// checkWritable says why files cannot be made in a directory.
func checkWritable(dir string) error {
	f, err := os.CreateTemp(dir, ".probe-")
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

func (m *member) statePath(name string) string { return filepath.Join(m.stateDir, name) }

func (m *member) serverEnv() []string {
	env := m.cfg.InitEnv(m.in.env, m.user.Home)
	if m.dataDir != "" { // commands of users find the data by it
		env = append(slices.DeleteFunc(env, func(kv string) bool { return strings.HasPrefix(kv, "PGDATA=") }), "PGDATA="+m.dataDir)
	}
	if config.Lookup(env, "PG_OOM_ADJUST_FILE") == "" && config.Lookup(env, "PG_OOM_ADJUST_VALUE") == "" {
		env = append(env, "PG_OOM_ADJUST_FILE=/proc/self/oom_score_adj", "PG_OOM_ADJUST_VALUE=200")
	}
	return env
}

// binDir is where the image's postgres and its tools are. Distributions put wrappers on the path before them.
func binDir(env []string) (string, error) {
	var found []string
	if major := config.Lookup(env, "PG_MAJOR"); major != "" {
		found = append(found, filepath.Join("/usr/lib/postgresql", major, "bin", "postgres"))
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

func sortedNames(names []cluster.NodeName) []cluster.NodeName {
	names = slices.Clone(names)
	slices.Sort(names)
	return names
}
