// SPDX-License-Identifier: Apache-2.0

package indexcheck

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// What a volume remembers of its stale indexes: those that standbys lack, and that it has not built since it was one.
// The "mark" says that any such index is stale. A primary turns it into the "record", which says which ones are.

const (
	markFile   = "replayed"
	recordFile = "stale-indexes.json"
)

type staleRecord struct {
	Unseen  []string `json:"unseen,omitempty"`  // the OIDs of the databases for which the mark still holds
	Files   []string `json:"files,omitempty"`   // of the stale indexes; any REINDEX gives an index another
	Failure string   `json:"failure,omitempty"` // of the last rebuild that has failed
}

// forDatabases returns a copy of the record in which only existing databases are unseen: all of them after a mark.
func (r staleRecord) forDatabases(databases []database, marked bool) staleRecord {
	next := staleRecord{}
	if !marked {
		next.Files, next.Failure = slices.Clone(r.Files), r.Failure
	}
	for _, db := range databases {
		if marked || slices.Contains(r.Unseen, db.oid) {
			next.Unseen = append(next.Unseen, db.oid)
		}
	}
	return next
}

// MarkReplayed must precede a start as a standby, and the use of data that was recovered elsewhere.
func (s *Stale) MarkReplayed() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	path := filepath.Join(s.Dir, markFile)
	if fsinfo.Resolves(path) {
		return nil
	}
	if err := durable.WriteFile(path, nil); err != nil {
		return fmt.Errorf("record that the data replays WAL: %w", err)
	}
	return nil
}

// load returns the record, and whether there is a mark. A file that cannot be read counts as one. The caller holds s.mu.
func (s *Stale) load() (r staleRecord, marked bool) {
	if _, err := os.Stat(filepath.Join(s.Dir, markFile)); !errors.Is(err, fs.ErrNotExist) {
		return r, true
	}
	text, err := os.ReadFile(filepath.Join(s.Dir, recordFile))
	if errors.Is(err, fs.ErrNotExist) {
		return r, false
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	return r, err != nil
}

// store replaces what load has returned. The mark goes last, so a crash can only repeat work. The caller holds s.mu.
func (s *Stale) store(before, r staleRecord, marked bool) error {
	if len(r.Unseen) == 0 {
		r.Unseen = nil
	}
	if !marked && reflect.DeepEqual(before, r) {
		return nil
	}
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := durable.WriteFile(filepath.Join(s.Dir, recordFile), text); err != nil {
		return err
	}
	return durable.Remove(filepath.Join(s.Dir, markFile))
}

// recordRebuilds records the outcome of the rebuilds that began with a record, unless other indexes have become stale meanwhile.
func (s *Stale) recordRebuilds(began staleRecord, failure string, finished bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	before, marked := s.load()
	if marked || !slices.Equal(before.Files, began.Files) {
		return nil
	}
	next := before
	next.Failure = failure
	if finished {
		next.Files, next.Failure = nil, ""
	}
	return s.store(before, next, false)
}
