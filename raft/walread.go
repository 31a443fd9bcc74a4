// SPDX-License-Identifier: Apache-2.0

package raft

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// A leader may overwrite a follower's uncommitted entries, but the log on disk is only appended to. So it still has the
// overwritten entries, and a reader must notice that later records have replaced them. etcd's reader does not in every
// case, and a restarted member would then claim entries that it had given up. This file reads the log a second time, to
// find its true end.

// dropReplaced removes entries that had been overwritten when the node stopped. Segments are append-only: a later
// record replaces an entry. etcd's ReadAll misses that if the record is a snapshot, or an entry at or below the
// snapshot from which it reads. Terms do not help: a replaced entry may have a later term than that snapshot.
func (s *WALStore) dropReplaced(entries []*raftpb.Entry, from uint64) ([]*raftpb.Entry, error) {
	files, err := os.ReadDir(s.path(walDir)) // sorted by name, which is sorted by sequence number
	if err != nil {
		return nil, fmt.Errorf("list log segments: %w", err)
	}
	r := replay{terms: map[uint64]uint64{}}
	for _, f := range files {
		if _, ok := segmentStart(f.Name()); !ok {
			continue
		}
		if err := r.read(filepath.Join(s.path(walDir), f.Name())); err != nil {
			return nil, fmt.Errorf("read log segment: %w", err)
		}
	}
	if r.replaced > from {
		return nil, fmt.Errorf("%w: the snapshot at %d has replaced the log, and is unreadable", ErrCorrupt, r.replaced)
	}
	return slices.DeleteFunc(entries, func(e *raftpb.Entry) bool { return e.GetIndex() > r.last }), nil
}

// segmentStart is the first entry of the segment with this name, if it is the name of one.
func segmentStart(name string) (first uint64, ok bool) {
	var seq uint64
	_, err := fmt.Sscanf(name, "%016x-%016x.wal", &seq, &first)
	return first, err == nil && strings.HasSuffix(name, ".wal")
}

// replay follows the end of the log through all records, in the order in which they were written.
type replay struct {
	last     uint64            // entries after this index are invalid
	terms    map[uint64]uint64 // by index; true up to last
	pending  uint64            // a snapshot that contradicts the log, and counts if the next hard state commits it
	replaced uint64            // the last one that did count
}

// segment is a file as etcd's decoder wants it.
type segment struct{ *os.File }

func (s segment) FileInfo() (os.FileInfo, error) { return s.Stat() }

func (r *replay) read(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	d := wal.NewDecoder(segment{f})
	var rec walpb.Record
	for err == nil {
		if err = d.Decode(&rec); err != nil {
			break
		}
		if rec.GetType() == wal.CrcType { // ReadAll has checked the chain
			d.UpdateCRC(rec.GetCrc())
		}
		err = r.applyRecord(&rec)
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func (r *replay) applyRecord(rec *walpb.Record) error {
	switch rec.GetType() {
	case wal.EntryType:
		e := wal.MustUnmarshalEntry(rec.GetData())
		r.last, r.terms[e.GetIndex()], r.pending = e.GetIndex(), e.GetTerm(), 0
	case wal.SnapshotType:
		var snap walpb.Snapshot
		if err := proto.Unmarshal(rec.GetData(), &snap); err != nil {
			return err
		}
		if term, ok := r.terms[snap.GetIndex()]; ok && snap.GetIndex() <= r.last && term != snap.GetTerm() {
			r.pending = snap.GetIndex()
		}
	case wal.StateType:
		if r.pending > 0 && wal.MustUnmarshalState(rec.GetData()).GetCommit() >= r.pending {
			r.last, r.replaced = r.pending, r.pending
			clear(r.terms)
		}
		r.pending = 0
	}
	return nil
}
