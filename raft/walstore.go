// SPDX-License-Identifier: Apache-2.0

package raft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	etcdraft "go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/pgquorum/pgquorum/internal/durable"
)

// Raft is safe only if a member never forgets a vote or an entry that it has acknowledged. This store keeps both in
// etcd's write-ahead log, which has nothing to do with that of Postgres. Its directory has:
//
//	wal/    segments with entries, the hard state (term, vote, commit index), and a record of each snapshot
//	snap/   the content of the snapshots
//
// A snapshot's file is written first, and counts only once the log "lists" it, that is, has its record. Two are kept,
// with the log from the older one on, so that one damaged snapshot loses nothing. The "genesis" is the snapshot with
// which all founding members begin.

const (
	walDir    = "wal"
	snapDir   = "snap"
	keepSnaps = 2
	// etcd's 64 MB, two of them preallocated, are far too much for a state of kilobytes.
	segmentBytes = 4 << 20
)

// setSegmentSize guards etcd's package variable: written once, before the first log is opened.
var setSegmentSize = sync.OnceFunc(func() { wal.SegmentSizeBytes = segmentBytes })

// A corrupt store is refused and left as it is (PROTOCOL 9.11). Only the torn end of the last write is repaired, which was never
// acknowledged to anybody.
var (
	ErrCorrupt = errors.New("raft state is corrupt")
	ErrNoStore = errors.New("there is no raft state")
)

// WALOptions identify a store and its member.
type WALOptions struct {
	Dir    string // holds wal/ and snap/; created by CreateGenesis or CreateEmpty
	ID     uint64 // the member; recorded in the log and checked at every open, so that swapped volumes are found
	Logger *slog.Logger
}

// WALStore is the LogStore on disk: etcd's write-ahead log, snapshot files beside it, and a copy of the tail of the
// log in memory, which is what raft reads.
type WALStore struct {
	*etcdraft.MemoryStorage
	opts WALOptions
	zap  *zap.Logger
	wal  *wal.WAL

	snapReadErr error // the I/O error for which a possibly intact snapshot was skipped

	listed  *walpb.Snapshot // the newest snapshot that the log lists
	wasFull bool            // the log may have failed to allocate its next segment
	idle    int             // calls of Save since the last one that wrote
}

// Exists reports whether dir holds a store. Creation is atomic, so a partial one does not count. An unreadable one
// does: OpenWAL reports the error.
func Exists(dir string) bool {
	files, err := os.ReadDir(filepath.Join(dir, walDir))
	return isIOError(err) || slices.ContainsFunc(files, func(f os.DirEntry) bool { return filepath.Ext(f.Name()) == ".wal" })
}

// isIOError reports whether the system failed to read an existing file. Its content may be intact.
func isIOError(err error) bool {
	var errno syscall.Errno
	return errors.As(err, &errno) && errno != syscall.ENOENT
}

// markCorrupt wraps a read error in ErrCorrupt, unless the files may be intact.
func markCorrupt(err error) error {
	if isIOError(err) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrCorrupt, err)
}

// CreateGenesis creates the store of a founding member: a snapshot at index 1, term 1, with all voters and the state.
// Every founder must give the same voters and data.
func CreateGenesis(o WALOptions, voters []uint64, data []byte) error {
	voters = slices.Sorted(slices.Values(voters))
	if !slices.Contains(voters, o.ID) {
		return fmt.Errorf("create genesis: member %016x is not a voter of it", o.ID)
	}
	return create(o, genesisSnapshot(voters, data))
}

// CreateEmpty creates the store of a member that joins an existing cluster and is sent a snapshot by the leader.
func CreateEmpty(o WALOptions) error { return create(o, nil) }

// create builds the store in a temporary directory and renames it into place.
func create(o WALOptions, snap *raftpb.Snapshot) (err error) {
	if Exists(o.Dir) {
		return fmt.Errorf("create raft state in %s: %w", o.Dir, os.ErrExist)
	}
	setSegmentSize()
	tmp := filepath.Clean(o.Dir) + tmpSuffix
	if err := os.RemoveAll(tmp); err != nil {
		return fmt.Errorf("clear unfinished raft state: %w", err)
	}
	if err := os.MkdirAll(filepath.Join(tmp, snapDir), 0o700); err != nil {
		return fmt.Errorf("create raft state: %w", err)
	}
	w, err := wal.Create(newZap(o.Logger), filepath.Join(tmp, walDir), encodeID(o.ID))
	if err != nil {
		return fmt.Errorf("create write-ahead log: %w", err)
	}
	if snap != nil {
		err = errors.Join(writeSnap(filepath.Join(tmp, snapDir), snap), w.SaveSnapshot(walSnap(snap)),
			w.Save(genesisHardState(), nil))
	}
	if err := errors.Join(err, w.Close()); err != nil {
		return fmt.Errorf("create raft state: %w", err)
	}
	for _, d := range []string{filepath.Join(tmp, snapDir), filepath.Join(tmp, walDir), tmp} {
		if err := durable.SyncDir(d); err != nil {
			return fmt.Errorf("create raft state: %w", err)
		}
	}
	// rename(2) replaces an empty directory, such as one that an operator created below a mount point.
	if err := os.Rename(tmp, o.Dir); err != nil {
		return fmt.Errorf("create raft state: %w", err)
	}
	return durable.SyncDir(filepath.Dir(filepath.Clean(o.Dir)))
}

// OpenWAL opens an existing store.
func OpenWAL(o WALOptions) (*WALStore, error) {
	if !Exists(o.Dir) {
		return nil, fmt.Errorf("open raft state in %s: %w", o.Dir, ErrNoStore)
	}
	setSegmentSize()
	s := &WALStore{MemoryStorage: etcdraft.NewMemoryStorage(), opts: o, zap: newZap(o.Logger)}
	valid, err := wal.ValidSnapshotEntries(s.zap, s.path(walDir))
	if err != nil {
		return nil, fmt.Errorf("open raft state in %s: %w", o.Dir, markCorrupt(err))
	}
	snap, unlisted, err := s.newestSnapshot(valid)
	if err == nil {
		err = s.open(snap)
	}
	if errors.Is(err, ErrCorrupt) && s.snapReadErr != nil { // with that snapshot, nothing may be missing
		err = s.snapReadErr
	}
	if err != nil {
		return nil, fmt.Errorf("open raft state in %s: %w", o.Dir, err)
	}
	// Only now: a store that is refused keeps all its snapshots.
	if err = s.removeSnaps(unlisted); err == nil {
		err = s.purgeOld()
	}
	if err != nil {
		return nil, fmt.Errorf("open raft state in %s: %w", o.Dir, errors.Join(err, s.wal.Close()))
	}
	return s, nil
}

// newestSnapshot loads the newest snapshot that the log lists as committed. It also returns the newer files without a record in the log.
// If the log is sound, they are from a crash between the two, and it covers their content.
func (s *WALStore) newestSnapshot(valid []*walpb.Snapshot) (snap *raftpb.Snapshot, unlisted []snapID, err error) {
	listed := make(map[snapID]bool, len(valid))
	wanted := false
	for _, v := range valid {
		listed[snapID{term: v.GetTerm(), index: v.GetIndex()}] = true
		wanted = wanted || v.GetIndex() > 0
	}
	ids, err := listSnaps(s.path(snapDir))
	if errors.Is(err, os.ErrNotExist) { // a store is created with this directory, so no crash leaves one without it
		return nil, nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if err != nil {
		return nil, nil, err
	}
	for _, id := range ids {
		if !listed[id] {
			unlisted = append(unlisted, id)
			continue
		}
		snap, err := readSnap(s.path(snapDir), id)
		if err == nil {
			return snap, unlisted, nil
		}
		if isIOError(err) {
			s.snapReadErr = err
		}
		s.opts.Logger.Error("snapshot is unreadable, trying the one before", "file", id.file(), "err", err)
	}
	if wanted {
		return nil, nil, fmt.Errorf("%w: no readable snapshot of those in the log", ErrCorrupt)
	}
	return nil, unlisted, nil
}

// open reads and checks the log that follows a snapshot, which may be nil, and loads both into memory.
func (s *WALStore) open(snap *raftpb.Snapshot) error {
	s.listed, s.wasFull = walSnap(snap), diskIsFull(s.opts.Dir)
	meta, hs, entries, err := s.readLog(s.listed, true)
	if err != nil {
		return err
	}
	if entries, err = s.dropReplaced(entries, snap.GetMetadata().GetIndex()); err != nil {
		return errors.Join(err, s.wal.Close())
	}
	if err := s.validateLog(meta, hs, entries, snap); err != nil {
		return errors.Join(err, s.wal.Close())
	}
	if snap == nil {
		snap = &raftpb.Snapshot{}
	}
	if err := saveMemory(s.MemoryStorage, hs, entries, snap); err != nil {
		return errors.Join(err, s.wal.Close())
	}
	// The log repeats its hard state at the head of each new segment, but only one it was given since it was opened.
	if err := s.wal.Save(hs, nil); err != nil {
		return errors.Join(fmt.Errorf("save hard state: %w", err), s.wal.Close())
	}
	return nil
}

// readLog reads the whole log after the snapshot. A torn write at its end is truncated once; any other damage is an
// error.
func (s *WALStore) readLog(from *walpb.Snapshot, repair bool) ([]byte, *raftpb.HardState, []*raftpb.Entry, error) {
	w, err := wal.Open(s.zap, s.path(walDir), from)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("open write-ahead log: %w", err)
	}
	meta, hs, entries, err := w.ReadAll()
	if err == nil {
		s.wal = w
		return meta, hs, entries, nil
	}
	closeErr := w.Close()
	if !repair || !errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, nil, nil, markCorrupt(fmt.Errorf("read write-ahead log: %w", err))
	}
	if closeErr != nil {
		return nil, nil, nil, fmt.Errorf("close write-ahead log: %w", closeErr)
	}
	s.opts.Logger.Warn("truncating a torn write at the end of the raft log", "err", err)
	if !wal.Repair(s.zap, s.path(walDir)) { // it has logged why: usually no disk space for its copy of the file
		return nil, nil, nil, fmt.Errorf("truncate a torn write at the end of the raft log (is the disk full?): %w", err)
	}
	return s.readLog(from, false)
}

// validateLog returns an error for a log that would make raft panic later.
func (s *WALStore) validateLog(meta []byte, hs *raftpb.HardState, entries []*raftpb.Entry, snap *raftpb.Snapshot) error {
	if len(meta) != 8 || binary.BigEndian.Uint64(meta) != s.opts.ID {
		return fmt.Errorf("%w: it belongs to member %x, not to %016x", ErrCorrupt, meta, s.opts.ID)
	}
	last := snap.GetMetadata().GetIndex()
	for _, e := range entries {
		if e.GetIndex() != last+1 {
			return fmt.Errorf("%w: entry %d follows entry %d", ErrCorrupt, e.GetIndex(), last)
		}
		last = e.GetIndex()
	}
	if hs.GetCommit() > last {
		return fmt.Errorf("%w: entries to %d were committed, the log ends at %d", ErrCorrupt, hs.GetCommit(), last)
	}
	return nil
}

// Save implements LogStore. The order for a received snapshot is: file, record in the log, hard state, fsync, and
// only then what is older may go. A crash anywhere leaves the state before or the state after.
func (s *WALStore) Save(hs *raftpb.HardState, entries []*raftpb.Entry, snap *raftpb.Snapshot, mustSync bool) error {
	if err := s.reopenAfterFullDisk(len(entries) > 0 || !etcdraft.IsEmptyHardState(hs) || !etcdraft.IsEmptySnap(snap)); err != nil {
		return err
	}
	received := !etcdraft.IsEmptySnap(snap)
	if received {
		if err := s.recordSnapshot(snap); err != nil {
			return err
		}
		// Its record counts only once the commit index is on disk too. The log writes entries before that, and entries
		// that follow a snapshot that does not count would make the log unreadable: they come after.
		if err := s.write(hs, nil, true); err != nil {
			return err
		}
	}
	if err := s.write(hs, entries, mustSync && len(entries) == 0); err != nil {
		return err
	}
	if err := saveMemory(s.MemoryStorage, hs, entries, snap); err != nil {
		return err
	}
	if received {
		return s.purgeOld()
	}
	return nil
}

// write appends to the log, which syncs by itself when term, vote or entries have changed.
func (s *WALStore) write(hs *raftpb.HardState, entries []*raftpb.Entry, sync bool) error {
	if err := s.wal.Save(hs, entries); err != nil {
		return fmt.Errorf("write log: %w", err)
	}
	if !sync {
		return nil
	}
	if err := s.wal.Sync(); err != nil {
		return fmt.Errorf("sync log: %w", err)
	}
	return nil
}

// CreateSnapshot implements LogStore. On a full disk it skips the snapshot and keeps the whole log until the next one
// (PROTOCOL 12.11.f).
func (s *WALStore) CreateSnapshot(index uint64, conf *raftpb.ConfState, data []byte, keep uint64) error {
	snap, err := s.MemoryStorage.CreateSnapshot(index, conf, data)
	if err != nil {
		return fmt.Errorf("create snapshot at %d: %w", index, err)
	}
	if err := writeSnap(s.path(snapDir), snap); errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		s.opts.Logger.Warn("no disk space for a raft snapshot: the log is not compacted", "err", err)
		return nil
	} else if err != nil {
		return err
	}
	if err := s.listSnapshot(snap); err != nil {
		return err
	}
	if err := s.purgeOld(); err != nil {
		return err
	}
	return compactMemory(s.MemoryStorage, index, keep)
}

func (s *WALStore) recordSnapshot(snap *raftpb.Snapshot) error {
	if err := writeSnap(s.path(snapDir), snap); err != nil {
		return err
	}
	return s.listSnapshot(snap)
}

func (s *WALStore) listSnapshot(snap *raftpb.Snapshot) error {
	if err := s.wal.SaveSnapshot(walSnap(snap)); err != nil {
		return fmt.Errorf("record snapshot in log: %w", err)
	}
	s.listed = walSnap(snap)
	return nil
}

// purgeOld removes the snapshots that are older than the newest two that can be read back, and the segments of the log that only older ones need.
func (s *WALStore) purgeOld() error {
	ids, err := listSnaps(s.path(snapDir))
	if err != nil || len(ids) == 0 {
		return err
	}
	keep := 0
	for good := 0; good < keepSnaps && keep < len(ids); keep++ {
		if _, err := readSnap(s.path(snapDir), ids[keep]); err == nil {
			good++
		}
	}
	if err := s.removeSnaps(ids[keep:]); err != nil {
		return err
	}
	ids = ids[:keep]
	oldest := ids[len(ids)-1].index
	if err := s.wal.ReleaseLockTo(oldest); err != nil {
		return fmt.Errorf("release log segments: %w", err)
	}
	return s.removeSegments(oldest)
}

func (s *WALStore) removeSnaps(ids []snapID) error {
	for _, id := range ids {
		if err := os.Remove(filepath.Join(s.path(snapDir), id.file())); err != nil {
			return fmt.Errorf("remove snapshot: %w", err)
		}
	}
	return nil
}

// removeSegments deletes the segments that end before index. A segment's name holds the index of its first entry.
func (s *WALStore) removeSegments(index uint64) error {
	entries, err := os.ReadDir(s.path(walDir)) // sorted by name, which is sorted by sequence number
	if err != nil {
		return fmt.Errorf("list log segments: %w", err)
	}
	previous := ""
	for _, e := range entries {
		first, ok := segmentStart(e.Name())
		if !ok {
			continue
		}
		if previous != "" && first < index {
			if err := os.Remove(filepath.Join(s.path(walDir), previous)); err != nil {
				return fmt.Errorf("remove log segment: %w", err)
			}
			if err := os.Remove(filepath.Join(s.path(walDir), previous+".broken")); err != nil &&
				!errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("remove saved torn segment: %w", err)
			}
		}
		previous = e.Name()
	}
	return nil
}

// Close implements LogStore.
func (s *WALStore) Close() error {
	if err := s.wal.Close(); err != nil {
		return fmt.Errorf("close write-ahead log: %w", err)
	}
	return nil
}

func (s *WALStore) path(sub string) string { return filepath.Join(s.opts.Dir, sub) }

func walSnap(s *raftpb.Snapshot) *walpb.Snapshot {
	if s == nil {
		return &walpb.Snapshot{}
	}
	m := s.GetMetadata()
	return &walpb.Snapshot{
		Index: new(m.GetIndex()), Term: new(m.GetTerm()), ConfState: m.GetConfState(),
	}
}

func encodeID(id uint64) []byte { return binary.BigEndian.AppendUint64(nil, id) }
