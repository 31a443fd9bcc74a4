// SPDX-License-Identifier: Apache-2.0

package departure

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// After `pgquorum leave` has ended a cluster, the last primary's volume becomes that of a single server. Its data is
// cleaned of the cluster's objects, and moved to Record.Home. The guards go, which are files that have kept a single
// server from starting, and so does the member's state. The Record is saved after each step, and each can be repeated
// after a crash.
//
// The volume of any other node has no Home. Its data is a spare copy, and stays where it is.

// Cleaner removes the cluster from a stopped data directory, and says what it had to leave. It can be repeated.
type Cleaner func(ctx context.Context, dataDir string) (notes []string, err error)

// Finish takes the remaining steps. The caller holds the volume's lock.
func (r *Record) Finish(ctx context.Context, stateDir, container string, clean Cleaner) error {
	for r.Step != StepDone {
		next := *r
		next.Failure = ""
		// A spare volume keeps the container that has seen the end, if its record names one: see Record.Container.
		keepsContainer := r.Home == nil && r.Container != ""
		if !keepsContainer {
			next.Container = container
		}
		if r.Failure != "" { // the command must not report it during this attempt
			if err := next.Save(stateDir); err != nil {
				return err
			}
		}
		if err := next.advance(ctx, stateDir, clean); err != nil {
			if ctx.Err() == nil {
				r.Failure = err.Error()
			}
			return errors.Join(err, r.Save(stateDir))
		}
		if err := next.Save(stateDir); err != nil {
			return err
		}
		*r = next
	}
	return nil
}

func (r *Record) advance(ctx context.Context, stateDir string, clean Cleaner) (err error) {
	switch {
	case r.Home == nil: // a spare copy stays as it is
		r.Step = StepDone
		return nil
	case r.Step == StepEnded:
		r.Step = StepCleaned
		r.Notes, err = clean(ctx, r.DataDir)
		return err
	}
	r.Step, r.Notes = StepDone, slices.Concat(r.Notes, r.keptCopies(stateDir))
	if err := adopted.Remove(r.DataDir); err != nil { // only now: a repeated cleaning needs it
		return err
	}
	if err := origin.MoveBack(r.DataDir, r.Home.Dir); err != nil {
		return fmt.Errorf("move the data to %s: %w", r.Home.Dir, err)
	}
	adoptedFrom, err := origin.Load(stateDir)
	if err == nil {
		err = origin.RemoveOtherGuards(adoptedFrom.Dir)
	}
	if err != nil {
		return err
	}
	return clearState(stateDir)
}

// keptCopies names the directories that may hold rows which the database lacks.
func (r *Record) keptCopies(stateDir string) (notes []string) {
	dirs, _ := filepath.Glob(datadir.Sibling(r.DataDir, stateDir, "*"))
	for _, dir := range append(dirs, filepath.Join(stateDir, "diverged"), filepath.Join(stateDir, "foreign")) {
		if entries, _ := os.ReadDir(dir); len(entries) > 0 {
			notes = append(notes, dir+" has data that the cluster replaced or discarded: delete it if you do not need it")
		}
	}
	return notes
}

// What clearState deletes and keeps. Directories that are not listed stay, since they may hold rows that are nowhere
// else.
var (
	memberDirs = []string{"raft", "pg", "kit", "run", "trial", "upgrade", "held-wal", "compare"}
	keptFiles  = []string{"lock", recordFile}
)

// clearState deletes the member's identity, and all that belongs to it.
func clearState(stateDir string) error { return clearStateExcept(stateDir, "") }

func clearStateExcept(stateDir, kept string) error {
	entries, err := os.ReadDir(stateDir)
	for _, e := range entries {
		if e.Name() == kept {
			continue
		}
		if name := e.Name(); slices.Contains(memberDirs, name) || (!e.IsDir() && !slices.Contains(keptFiles, name)) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(stateDir, name)))
		}
	}
	return errors.Join(err, durable.SyncDir(stateDir))
}

// Return frees the volume for a new cluster. A spare copy is stale by now, and may yet be the last one: it is renamed to
// aside. The caller holds the volume's lock.
func (r *Record) Return(stateDir string) (aside string, err error) {
	if r.Home == nil && r.DataDir != "" {
		entries, err := os.ReadDir(r.DataDir)
		if len(entries) > 0 {
			aside = fmt.Sprintf("%s.left-%.8s", r.DataDir, r.End.Cluster)
			err = durable.Rename(r.DataDir, aside)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
		if err := durable.Mkdir(r.DataDir, 0o700); err != nil {
			return "", err
		}
	}
	if err := clearState(stateDir); err != nil {
		return "", err
	}
	return aside, durable.Rename(filepath.Join(stateDir, recordFile), filepath.Join(stateDir, formerFile))
}

// Tidy deletes what a completed departure has left in the data directory of a node in place. Directories with rows stay.
func Tidy(stateDir string) error {
	if err := durable.Remove(filepath.Join(stateDir, "lock"), filepath.Join(stateDir, recordFile)); err != nil {
		return err
	}
	dirs, _ := filepath.Glob(filepath.Join(stateDir, "*")) // the pattern is valid
	for _, dir := range append(dirs, stateDir, filepath.Dir(stateDir)) {
		_ = syscall.Rmdir(dir) // it may not be empty
	}
	return nil
}

// Forget deletes the state of a node in place whose data has changed under it (PROTOCOL 27.5). The saved binaries stay,
// and so do directories with rows.
func Forget(stateDir string) error {
	plan, err := datadir.ReadPlan(stateDir)
	if err != nil || plan.Garbage || plan.Step == datadir.StepSwap {
		return errors.Join(err, errors.New("only this state can complete the exchange of the data"))
	}
	return clearStateExcept(stateDir, "kit")
}
