// SPDX-License-Identifier: Apache-2.0

package indexcheck

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
)

// Verdict is what a check of an index has found.
type Verdict struct {
	Version string        `json:"version"`         // of the collations by which it was checked
	Epoch   cluster.Epoch `json:"epoch,omitempty"` // in which this node was the primary; zero: it was a standby
	At      int64         `json:"at"`              // in seconds since 1970
	Why     string        `json:"why,omitempty"`   // it is not in order; empty: it is
}

// day is how long a standby believes a verdict.
const day = 24 * time.Hour

// counts reports whether a verdict still says something (PROTOCOL 5.4.h). A check says nothing about entries that come later. On a
// standby they come from a primary that may sort otherwise, so the verdict is no more than a good guess, for a day. A primary
// believes only what it has found in its own epoch: since then, nobody else makes entries.
func (v Verdict) counts(version string, epoch cluster.Epoch, now time.Time) bool {
	if v.Version != version {
		return false
	}
	if epoch != 0 {
		return v.Epoch == epoch
	}
	age := now.Sub(time.Unix(v.At, 0))
	return age >= 0 && age < day
}

// verdicts has the last one for each file of an index. The name of the file has the number of the database, and is new after each
// REINDEX.
type verdicts map[string]Verdict

func load(path string) (verdicts, error) {
	v := verdicts{}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return v, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read verdicts on indexes: %w", err)
	}
	if err := json.Unmarshal(text, &v); err != nil { // next time everything is checked again
		return nil, errors.Join(fmt.Errorf("read verdicts on indexes: %w", err), durable.Remove(path))
	}
	return v, nil
}

func (v verdicts) save(path string) error {
	text, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("keep verdicts on indexes: %w", err)
	}
	return durable.WriteFile(path, text)
}
