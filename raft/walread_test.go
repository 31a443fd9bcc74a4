// SPDX-License-Identifier: Apache-2.0

package raft

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// uncommitted is a store with entries 2 to 4 that are committed, and 5 to 10 of term 3 that are not.
func uncommitted(t *testing.T) (*WALStore, string) {
	t.Helper()
	dir := genesisDir(t)
	s := openTest(t, dir)
	fill(t, s, 2, 4)
	for i := uint64(5); i <= 10; i++ {
		must(t, s.Save(hardState(3, 8, 4), []*raftpb.Entry{entry(i, 3, "never committed")}, nil, true))
	}
	return s, dir
}

func snapshotOf(index, term uint64) *raftpb.Snapshot {
	s := snapshotAt(index, "new")
	s.Metadata.Term = new(term)
	return s
}

func snapPath(dir string, index, term uint64) string {
	return filepath.Join(dir, snapDir, snapID{term: term, index: index}.file())
}

// TestReplacedEntriesStayAway: a node votes by the end of its log, so a restart must not change that. What replaces an entry may be of an
// earlier term than it.
func TestReplacedEntriesStayAway(t *testing.T) {
	for name, replace := range map[string]func(s *WALStore, term uint64) error{
		"entries, then an own snapshot": func(s *WALStore, term uint64) error {
			return errors.Join(s.Save(hardState(4, 9, 6), []*raftpb.Entry{entry(5, term, "a"), entry(6, term, "b")}, nil, true),
				s.CreateSnapshot(6, nil, []byte("new"), 0))
		},
		"the leader's snapshot": func(s *WALStore, term uint64) error {
			return s.Save(hardState(4, 9, 6), nil, snapshotOf(6, term), true)
		},
		"an entry, then the leader's snapshot": func(s *WALStore, term uint64) error {
			return errors.Join(s.Save(hardState(4, 9, 4), []*raftpb.Entry{entry(5, term, "a")}, nil, true),
				s.Save(hardState(4, 9, 6), nil, snapshotOf(6, term), true))
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, term := range []uint64{2, 4} {
				s, dir := uncommitted(t)
				must(t, replace(s, term), s.Close())
				expectState(t, dir, "new", 6)
				s = openTest(t, dir)
				must(t, s.Save(hardState(4, 9, 6), []*raftpb.Entry{entry(7, 4, "c")}, nil, true), s.Close())
				expectState(t, dir, "new", 7)
			}
		})
	}
}

// TestUnfinishedSnapshotReplacesNothing: the node crashed before the leader's snapshot counted. What it has confirmed stays.
func TestUnfinishedSnapshotReplacesNothing(t *testing.T) {
	s, dir := uncommitted(t)
	must(t, s.recordSnapshot(snapshotOf(6, 4)), s.Close())
	expectState(t, dir, "genesis", 10)
	s = openTest(t, dir)
	must(t, s.Save(hardState(4, 9, 7), []*raftpb.Entry{entry(5, 4, "a"), entry(6, 4, "b"), entry(7, 4, "c")}, nil, true), s.Close())
	expectState(t, dir, "genesis", 7)
}

// TestNoFallbackBehindTheLeadersSnapshot: the snapshot before it would be followed by the replaced entries, as if they were committed.
func TestNoFallbackBehindTheLeadersSnapshot(t *testing.T) {
	s, dir := uncommitted(t)
	must(t, s.Save(hardState(4, 9, 6), nil, snapshotOf(6, 4), true), s.Close())
	corruptFile(t, snapPath(dir, 6, 4))
	if _, err := OpenWAL(walOptions(dir)); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("open: %v", err)
	}
}

// twoSnapshots is a closed store with snapshots at 20 and 30.
func twoSnapshots(t *testing.T) string {
	t.Helper()
	dir := genesisDir(t)
	s := openTest(t, dir)
	fill(t, s, 2, 40)
	must(t, s.CreateSnapshot(20, nil, []byte("at 20"), 5), s.CreateSnapshot(30, nil, []byte("at 30"), 5), s.Close())
	return dir
}

// TestRefusedStoreKeepsItsSnapshots: a log that has lost its end lists none of them, and they may be all that is left (PROTOCOL 9.11).
func TestRefusedStoreKeepsItsSnapshots(t *testing.T) {
	dir := twoSnapshots(t)
	tearFile(t, segments(t, dir)[0], 512, false)
	if _, err := OpenWAL(walOptions(dir)); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("open: %v", err)
	}
	if ids, err := listSnaps(filepath.Join(dir, snapDir)); len(ids) != 2 {
		t.Errorf("snapshots left: %v, %v", ids, err)
	}
}

// TestDamagedSnapshotDisplacesNone: of the snapshots that are kept, only those count that can be read.
func TestDamagedSnapshotDisplacesNone(t *testing.T) {
	dir := twoSnapshots(t)
	corruptFile(t, snapPath(dir, 30, 2))
	s := openTest(t, dir)
	must(t, s.CreateSnapshot(35, nil, []byte("at 35"), 5), s.Close())
	corruptFile(t, snapPath(dir, 35, 2))
	expectState(t, dir, "at 20", 40)

	s = openTest(t, dir)
	must(t, s.CreateSnapshot(36, nil, []byte("at 36"), 5), s.CreateSnapshot(37, nil, []byte("at 37"), 5))
	if files, err := os.ReadDir(filepath.Join(dir, snapDir)); len(files) != keepSnaps {
		t.Errorf("snapshots left: %v, %v", files, err)
	}
}

// TestReadErrorIsNoDamage: an operator who is told that the state is corrupt empties the volume, but a file that cannot
// be read now may be intact. Permissions do not stop root, so links stand in for the files: one to itself cannot be
// opened, and one to a directory cannot be read.
func TestReadErrorIsNoDamage(t *testing.T) {
	for _, file := range []string{
		walDir, filepath.Join(walDir, "0000000000000000-0000000000000000.wal"), filepath.Join(snapDir, snapID{term: 2, index: 100}.file()),
	} {
		for _, target := range []string{filepath.Base(file), "/dev"} {
			if file == walDir && target == "/dev" {
				continue // that is a directory without a log
			}
			dir := genesisDir(t)
			s := openTest(t, dir)
			must(t, s.Save(hardState(2, 8, 100), nil, snapshotAt(100, "received"), true), s.Close())
			path, aside := filepath.Join(dir, file), filepath.Join(dir, "aside")
			must(t, os.Rename(path, aside), os.Symlink(target, path))
			if _, err := OpenWAL(walOptions(dir)); err == nil || errors.Is(err, ErrCorrupt) || errors.Is(err, ErrNoStore) {
				t.Errorf("%s as a link to %s: %v", file, target, err)
			}
			must(t, os.Remove(path), os.Rename(aside, path))
			expectState(t, dir, "received", 100)
		}
	}
}

// TestDiskFullDuringRepair: before a torn end is cut off, the file is copied. If that fails, nothing is corrupt.
func TestDiskFullDuringRepair(t *testing.T) {
	dir := twoSnapshots(t)
	s := openTest(t, dir)
	fill(t, s, 41, 41)
	seg := segments(t, dir)[0]
	must(t, s.Close(), os.Symlink("/dev/full", seg+".broken"))
	tearFile(t, seg, usedBytes(t, seg)-2, false)
	if _, err := OpenWAL(walOptions(dir)); err == nil || errors.Is(err, ErrCorrupt) {
		t.Errorf("open: %v", err)
	}
	must(t, os.Remove(seg+".broken"))
	expectState(t, dir, "at 30", 41)
}
