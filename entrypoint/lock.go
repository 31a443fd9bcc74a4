// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// Bounds of the volume lock.
const (
	lockWait   = 60 * time.Second // the previous container may stop slowly
	lockPoll   = 100 * time.Millisecond
	lockSettle = 250 * time.Millisecond // a dying process 1 loses its locks a little before the rest of its container dies
)

// errLocked means that another container holds the volume.
var errLocked = errors.New("the volume is in use by another container")

// volumeLock holds the file locks that keep two containers from running on one volume. Postgres itself cannot see a server in
// another container, because processes and shared memory are in other namespaces. Both would start, and destroy the data.
type volumeLock struct{ files []*os.File }

// acquire takes an exclusive lock (flock) on an existing file or directory. It waits at most wait for another holder to end, and
// calls waiting when that begins. A data directory is locked itself, without a file in it: initdb wants it empty.
func (l *volumeLock) acquire(ctx context.Context, path string, wait time.Duration, waiting func()) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0) // NFS gives no lock otherwise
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

// Close gives the locks back.
func (l *volumeLock) Close() {
	for _, f := range l.files {
		_ = f.Close()
	}
	l.files = nil
}

// volumeInUseMessage is the message for an operator whose container did not get the lock.
func volumeInUseMessage(path string) string {
	return fmt.Sprintf("%s is in use by another container (or by another process of this machine), which did not let go"+
		" within %s.\nTwo servers on one data directory destroy it, so this one does not start. Find the other with"+
		"\n  docker ps --filter volume=VOLUME\nand stop it, or give this container a volume of its own.", path, lockWait)
}

// singleLockPaths lists what to lock in single mode: the data directory and, if the volume was a cluster member's, the lock of
// that member, which may replace the data directory while it holds its lock.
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
