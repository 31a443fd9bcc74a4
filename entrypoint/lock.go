// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

// Timing of the volume lock.
const (
	lockWait   = 60 * time.Second // the previous container may stop slowly
	lockPoll   = 100 * time.Millisecond
	lockSettle = 250 * time.Millisecond // a dying PID 1 loses its locks a little before the rest of its container dies
)

// errLocked means that another container holds the volume.
var errLocked = errors.New("the volume is in use by another container")

// volumeLock holds the file locks that keep two containers from running on one volume. Postgres itself cannot see a
// server in another container, because processes and shared memory are in other namespaces. Both would start, and
// destroy the data.
type volumeLock struct{ files []*os.File }

// acquire takes an exclusive flock on an existing file or directory. If that is held, it calls waiting once and retries
// for up to wait. A data directory is locked directly rather than through a file in it, because initdb needs it empty.
func (l *volumeLock) acquire(ctx context.Context, path string, wait time.Duration, waiting func()) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0) // NFS locks need write access
	if err != nil {
		f, err = os.Open(path) // a directory, or the file of another user
	}
	if err != nil {
		return fmt.Errorf("lock %s: %w", path, err)
	}
	deadline := time.Now().Add(wait)
	for waited := false; ; {
		err = flock(f)
		if err == nil {
			if waited {
				time.Sleep(lockSettle)
			}
			l.files = append(l.files, f)
			return nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			break
		}
		if !waited {
			waited = true
			waiting()
		}
		if time.Now().After(deadline) {
			err = errLocked
			break
		}
		select {
		case <-ctx.Done():
			_ = f.Close()
			return fmt.Errorf("lock %s: %w", path, context.Cause(ctx))
		case <-time.After(lockPoll):
		}
	}
	_ = f.Close()
	return fmt.Errorf("lock %s: %w", path, err)
}

func flock(f *os.File) error {
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}

// Close releases the locks.
func (l *volumeLock) Close() {
	for _, f := range l.files {
		_ = f.Close()
	}
	l.files = nil
}

// volumeInUseMessage is the message for an operator whose container did not get the lock.
func volumeInUseMessage(path string) string {
	return fmt.Sprintf("%s is in use by another container (or by another process of this machine), which did not release it"+
		" within %s.\nTwo servers on one data directory destroy it, so this one does not start. Find the other with"+
		"\n  docker ps --filter volume=VOLUME\nand stop it, or give this container a volume of its own.", path, lockWait)
}

// singleLockPaths lists what to lock in single mode: the data directory and, if the volume was a cluster member's, the
// lock of that member, which may replace the data directory while it holds its lock.
func singleLockPaths(pgdata string) []string {
	paths := []string{pgdata}
	for _, dir := range []string{
		filepath.Join(filepath.Dir(pgdata), "pgquorum"), filepath.Join(pgdata, "..", "..", "pgquorum"),
	} {
		path := filepath.Join(dir, "lock")
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			paths = append(paths, path)
		}
	}
	return paths
}

// lockVolume creates the state directory and locks the volume until we exit (PROTOCOL 9.11). The lock file in the state
// directory excludes other members. The lock on the data directory excludes a standalone server.
func (m *member) lockVolume(ctx context.Context) error {
	if len(m.lock.files) > 0 {
		return nil
	}
	// Adopt is the directory of a single server's data that this node is to take over.
	if m.old.Adopt != "" { // the volume may belong to another image's user, and root may lack CAP_DAC_OVERRIDE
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
	// A second lock on one path would wait for the first.
	for _, path := range slices.Compact([]string{lock, m.dataDir, m.old.Adopt}) {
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

// lockSingle takes the volume lock for a standalone server, which does not start if another container holds it. After
// any other failure, such as a file system without locks, the image's entrypoint runs and reports what is wrong.
func lockSingle(
	ctx context.Context, lock *volumeLock, pgdata string, signals <-chan os.Signal, warn func(string, ...any),
) (code int, ok bool) {
	if pgdata == "" || os.MkdirAll(pgdata, 0o755) != nil {
		return 0, true
	}
	stopped, err := untilStop(ctx, signals, func(ctx context.Context) error {
		for _, path := range singleLockPaths(pgdata) {
			err := lock.acquire(ctx, path, lockWait, func() {
				warn("warning: %s is in use by another container; waiting up to %s for it to stop", path, lockWait)
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	switch {
	case stopped != 0:
		return exitSignal + int(stopped), false
	case errors.Is(err, errLocked):
		warn("error: %s", volumeInUseMessage(pgdata))
		return exitTemp, false
	case err != nil && !errors.Is(err, os.ErrPermission):
		warn("warning: no protection against a second container on this volume: %v", err)
	}
	return 0, true
}

// locksUnsupported reports whether the file system has no locks, as some network file systems.
func locksUnsupported(err error) bool {
	return errors.Is(err, syscall.ENOLCK) || errors.Is(err, syscall.EBADF) || errors.Is(err, syscall.EOPNOTSUPP) || errors.Is(err, syscall.ENOSYS)
}
