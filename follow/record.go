// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// The record is what a node of a standby cluster must remember across restarts: which source it is a copy of, what it
// has created there, and how far a promotion or a demotion has come.

// RecordFile is in the state directory from before the first clone on. It marks the data as a standby cluster's.
const RecordFile = "follow.json"

// record is the content of RecordFile.
type record struct {
	System   cluster.SystemID  `json:"system,string"`    // of the source
	Line     string            `json:"line,omitempty"`   // its backups, if those are followed
	Slot     string            `json:"slot,omitempty"`   // it may exist on the source
	Outrun   string            `json:"outrun,omitempty"` // how the source has gone on where this copy cannot follow
	Promoted bool              `json:"promoted,omitempty"`
	End      *cluster.Position `json:"end,omitempty"` // of the WAL after the promotion; zero: the data is unusable

	Next    cluster.SystemID `json:"next,string,omitempty"` // of a clone that may have replaced the data
	Demoted *demoted         `json:"demoted,omitempty"`     // until the node has streamed from a primary
}

func loadRecord(stateDir string) (r record, found bool, err error) {
	path := filepath.Join(stateDir, RecordFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, false, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		return r, false, fmt.Errorf("read %s: %w", path, err)
	}
	return r, true, nil
}

func (r record) save(stateDir string) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(stateDir, RecordFile), text)
}

// update changes the record durably, or not at all.
func (f *Follower) update(change func(*record)) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.record
	change(&r)
	err := r.save(f.opt.StateDir)
	if err == nil {
		f.record = r
	}
	return err
}

func (f *Follower) recorded() record {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.record
}
