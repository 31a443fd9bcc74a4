// SPDX-License-Identifier: Apache-2.0

package past

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// A dump of the past restores a whole database into a temporary directory, often on a node's volume. If the command is
// killed, that must not stay and fill the disk. The kernel releases a dead process' flock, which tells such a directory
// from one in use.

const scratchPrefix = "pgquorum.scratch-"

// Scratch is a temporary directory. Its owner holds a lock on it, so that Sweep can tell one that a kill has left.
type Scratch struct {
	Path string
	lock *os.File
}

// NewScratch sweeps parent, and makes a directory there.
func NewScratch(parent string) (*Scratch, error) {
	_ = Sweep(parent) // another user's may stay
	for {
		path, err := os.MkdirTemp(parent, scratchPrefix)
		if err != nil {
			return nil, fmt.Errorf("make a temporary directory: %w: name another place in TMPDIR", err)
		}
		lock, err := lockDir(path)
		if err == nil {
			return &Scratch{path, lock}, nil
		}
		if !isTaken(err) { // otherwise a sweep was faster
			return nil, errors.Join(err, os.Remove(path))
		}
	}
}

// Remove deletes the directory.
func (s *Scratch) Remove() error { return errors.Join(os.RemoveAll(s.Path), s.lock.Close()) }

// Sweep deletes the scratch directories in parent whose owners are gone.
func Sweep(parent string) error {
	entries, err := os.ReadDir(parent)
	for _, e := range entries {
		if !e.IsDir() || !strings.HasPrefix(e.Name(), scratchPrefix) {
			continue
		}
		path := filepath.Join(parent, e.Name())
		if lock, failed := lockDir(path); failed == nil {
			err = errors.Join(err, (&Scratch{path, lock}).Remove())
		} else if !isTaken(failed) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

// lockDir locks a directory without waiting. It fails if the last holder of the lock has deleted the directory
// meanwhile.
func lockDir(path string) (*os.File, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	if err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err == nil {
		_, err = os.Stat(path)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func isTaken(err error) bool {
	return errors.Is(err, syscall.EWOULDBLOCK) || errors.Is(err, fs.ErrNotExist)
}
