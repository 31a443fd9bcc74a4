// SPDX-License-Identifier: Apache-2.0

package scrub

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// A scrub reads all pages of a node's data, and may take long. The record keeps its position and its findings on the
// volume. A page that was found invalid is a suspect. It is convicted, and counts as damage, if it is still invalid
// after a checkpoint.

const (
	maxDamage       = 16 // pages that are listed
	firstScrubAfter = 24 * time.Hour
)

// record is what outlasts a restart. Times are Unix milliseconds.
type record struct {
	Since    int64         `json:"since"`           // when this record was begun
	Ended    int64         `json:"ended,omitempty"` // when the last scrub was complete
	Pass     *position     `json:"pass,omitempty"`  // nil: no scrub is due
	Suspects cluster.Pages `json:"suspects,omitempty"`
	Damage   cluster.Pages `json:"damage,omitempty"`
	Repaired int64         `json:"repaired,omitempty"`          // when a clone replaced damaged data
	Recurred bool          `json:"recurred,omitempty"`          // the damage came soon after that
	Failures uint64        `json:"checksum_failures,omitempty"` // the last count of Postgres
}

// loadRecord begins a scrub if the record is unreadable: that finds what it has held.
func loadRecord(path string, now time.Time) record {
	r := record{Since: now.UnixMilli()}
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) || (err == nil && json.Unmarshal(text, &r) == nil) {
		return r
	}
	return record{Since: now.UnixMilli(), Pass: &position{}}
}

// save writes the record unless it equals last, and returns what the file holds. It works on a full disk.
func (r *record) save(path string, last []byte) ([]byte, error) {
	text, err := json.Marshal(r)
	if err != nil || bytes.Equal(text, last) {
		return last, err
	}
	if err := durable.Rewrite(path, text); err != nil {
		return last, err
	}
	return text, nil
}

// due reports whether the periodic scrub is, also if a wrong clock has dated the last one.
func (r *record) due(now time.Time, every time.Duration) bool {
	if r.Ended == 0 {
		every = min(every, firstScrubAfter)
	}
	return every != 0 && now.Sub(time.UnixMilli(cmp.Or(r.Ended, r.Since))).Abs() >= every
}

func (r *record) suspect(all cluster.Pages) {
	for _, p := range all {
		if len(r.Damage) < maxDamage && !slices.ContainsFunc(r.Suspects, p.Is) && !slices.ContainsFunc(r.Damage, p.Is) {
			r.Suspects = append(r.Suspects, p)
		}
	}
}

// convict returns the pages that were not listed yet.
func (r *record) convict(all cluster.Pages, now time.Time) (added cluster.Pages) {
	if len(r.Damage) == 0 {
		r.Recurred = len(all) > 0 && now.Sub(time.UnixMilli(r.Repaired)) < cluster.RecurrenceWindow
	}
	for _, p := range all {
		if len(r.Damage) < maxDamage && !slices.ContainsFunc(r.Damage, p.Is) {
			r.Damage, added = append(r.Damage, p), append(added, p)
		}
	}
	return added
}
