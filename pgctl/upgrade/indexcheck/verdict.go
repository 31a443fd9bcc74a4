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
	"github.com/pgquorum/pgquorum/internal/durable"
)

// To verify that an index is in order under this image's collations means to read all of it. So each result is cached
// in a file, and a check that was interrupted, or is repeated, skips what is known. An epoch is the reign of one
// primary.

// Verdict is the outcome of checking one index.
type Verdict struct {
	Version string        `json:"version"`         // of the collations at the time of the check
	Epoch   cluster.Epoch `json:"epoch,omitempty"` // in which this node was the primary; zero on a standby
	At      int64         `json:"at"`              // Unix time
	Why     string        `json:"why,omitempty"`   // the fault; empty if the index is in order
}

// standbyVerdictTTL is how long a standby relies on a verdict.
const standbyVerdictTTL = 24 * time.Hour

// applies reports whether a verdict still applies (PROTOCOL 5.4.h). A check does not cover later index entries. On a
// standby these come from a primary that may sort differently, so the verdict is only a good guess, for a day. A
// primary accepts only verdicts of its own epoch, in which no other node writes.
func (v Verdict) applies(version string, epoch cluster.Epoch, now time.Time) bool {
	if v.Version != version {
		return false
	}
	if epoch != 0 {
		return v.Epoch == epoch
	}
	age := now.Sub(time.Unix(v.At, 0))
	return age >= 0 && age < standbyVerdictTTL
}

// verdicts maps the file path of an index to its last verdict. The path contains the database OID, and changes with
// each REINDEX.
type verdicts map[string]Verdict

func loadVerdicts(path string) (verdicts, error) {
	v := verdicts{}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return v, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read index check results: %w", err)
	}
	if err := json.Unmarshal(text, &v); err != nil { // next time everything is checked again
		return nil, errors.Join(fmt.Errorf("read index check results: %w", err), durable.Remove(path))
	}
	return v, nil
}

func (v verdicts) save(path string) error {
	text, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("save index check results: %w", err)
	}
	return durable.WriteFile(path, text)
}
