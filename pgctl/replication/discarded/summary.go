// SPDX-License-Identifier: Apache-2.0

package discarded

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// When a node has WAL that the cluster went on without, a rewind or a clone discards the commits in it. A Summary tells
// operators what those were. It is stored beside the saved WAL and rows, so that it outlives a restart.

// Fork is where a node's history diverges from the cluster's.
type Fork struct {
	LSN   cluster.LSN   // 0: not known, and nothing is kept
	Epoch cluster.Epoch // the first epoch without the node's WAL after LSN
	Acked bool          // commits after LSN may have been acknowledged
}

// Summary describes the WAL after a fork.
type Summary struct {
	At    int64         `json:"at"`              // when it was saved, in Unix milliseconds
	Epoch cluster.Epoch `json:"epoch,omitempty"` // see Fork
	Acked bool          `json:"acked,omitempty"`
	Dir   string        `json:"dir"`            // with the WAL, and the rows
	Bytes int64         `json:"bytes"`          // of WAL from the fork on
	Left  int           `json:"left,omitempty"` // WAL segments over the limit, not saved
	Why   string        `json:"why,omitempty"`  // why the WAL could not be analysed

	Transactions int     `json:"transactions"`
	More         bool    `json:"more,omitempty"`  // there are more than were counted
	First        string  `json:"first,omitempty"` // when the first of them committed, as in 2026-12-23 17:05:12.345678 UTC
	Last         string  `json:"last,omitempty"`
	Tables       []Table `json:"tables,omitempty"` // those with most changes first
	Others       int     `json:"others,omitempty"` // tables that are not in the list
	Schema       bool    `json:"schema,omitempty"` // they changed system catalogs
}

// Table is what the transactions did to a table.
type Table struct {
	Database string `json:"database,omitempty"` // empty: not known
	Name     string `json:"name,omitempty"`     // as it is written in SQL; empty: not known, or it was dropped or rewritten afterwards
	Inserted int    `json:"inserted,omitempty"`
	Updated  int    `json:"updated,omitempty"`
	Deleted  int    `json:"deleted,omitempty"`
	File     string `json:"file,omitempty"` // in Dir: the rows, as these transactions left them
}

const fileName = "discarded.json"

// Saved reports whether there is a summary in its directory.
func (s Summary) Saved() bool {
	return fsinfo.HasEntry(filepath.Join(s.Dir, fileName))
}

// Save writes a summary into its directory.
func (s Summary) Save() error {
	text, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("save summary of discarded commits: %w", err)
	}
	return durable.WriteFile(filepath.Join(s.Dir, fileName), text)
}

// Load reads all summaries below a directory, the newest first. Those that cannot be read are left out.
func Load(dir string) []Summary {
	files, _ := filepath.Glob(filepath.Join(dir, "*", fileName))
	var all []Summary
	for _, name := range files {
		var s Summary
		text, err := os.ReadFile(name)
		if errors.Join(err, json.Unmarshal(text, &s)) == nil {
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b Summary) int { return cmp.Compare(b.At, a.At) })
	return all
}
