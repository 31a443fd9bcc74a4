// SPDX-License-Identifier: Apache-2.0

package growth

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
)

const markerFile = "growing"

// ErrExchanges is for a node in place whose data is not whole.
var ErrExchanges = errors.New("its node in place has not finished a restore or an upgrade, or follows another server: " +
	"repeat init with --nodes 1, and let it finish first")

// Volume is that of the first node.
type Volume struct{ DataDir, StateDir string }

// Plan decides whether the data in from continues the cluster of a node in place. If the plain server has run on it since,
// it is a single server's like any other.
func (v Volume) Plan(from string) error {
	state := datadir.StateInPlace(from)
	if datadir.New(datadir.Options{Path: from, State: state}).Exchanges() {
		return ErrExchanges
	}
	if !fsinfo.HasEntry(filepath.Join(state, "raft")) || !adopted.RanInPlace(from) {
		return v.Finish()
	}
	return durable.WriteFile(filepath.Join(v.StateDir, markerFile), nil)
}

// Grows reports whether a growth has been planned, and not finished.
func (v Volume) Grows() bool { return fsinfo.HasEntry(filepath.Join(v.StateDir, markerFile)) }

// Finish ends a growth.
func (v Volume) Finish() error { return durable.Remove(filepath.Join(v.StateDir, markerFile)) }

// dropped are the entries that mean nothing in the new state directory. The copy that an undo would return to has no role
// of the cluster, so only its record goes.
var dropped = []string{"lock", "pg", "run", "datadir", "origin.json", "kept-wal.json", datadir.AlternateFile}

// MoveState follows the move of the data out of from. Each entry replaces the one that the node has made for itself.
func (v Volume) MoveState(from string) error {
	state := datadir.StateInPlace(from)
	entries, err := os.ReadDir(state)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = v.carryBirth(state)
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		path, to := filepath.Join(state, e.Name()), filepath.Join(v.StateDir, e.Name())
		if kind, isCopy := strings.CutPrefix(path, datadir.Sibling(from, state, "")); isCopy {
			to = datadir.Sibling(v.DataDir, v.StateDir, kind+"-in-place")
		}
		if slices.Contains(dropped, e.Name()) {
			err = os.RemoveAll(path)
		} else if err = os.RemoveAll(to); err == nil {
			err = durable.Rename(path, to)
		}
		if err != nil {
			return err
		}
	}
	if err := durable.Remove(state); err != nil {
		return err
	}
	_ = syscall.Rmdir(filepath.Dir(state)) // on the mount of Postgres 17, it is the new node's directory too
	return nil
}

// carryBirth keeps the backups from taking the new state directory for a copy. A volume that was one stays one.
func (v Volume) carryBirth(state string) error {
	file := filepath.Join(state, datadir.BirthFile)
	recorded, _ := os.ReadFile(file) // without backups there is none
	if len(recorded) == 0 || string(recorded) != mounts.BirthTime(state) {
		return nil
	}
	return durable.WriteFile(file, []byte(mounts.BirthTime(v.StateDir)))
}
