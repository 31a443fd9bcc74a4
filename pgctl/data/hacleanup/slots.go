// SPDX-License-Identifier: Apache-2.0

package hacleanup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/pgquorum/pgquorum/internal/durable"
)

// Data that ran under another HA manager has slots for that manager's standbys. Those never connect again, so their
// slots would retain WAL until the disk is full. They are deleted before the first start. A slot that may be the user's
// is kept.

// standbySlot matches the slot names of repmgr and pg_auto_failover.
var standbySlot = regexp.MustCompile(`^(repmgr_slot_[0-9]+|pgautofailover_standby_[0-9]+)$`)

// standbySlotFilter returns a predicate for the slots of the old cluster's standbys. Under Patroni that is every
// physical slot that its configuration does not list, because Patroni drops all others itself.
func standbySlotFilter(data string) (func(name string) bool, error) {
	var patroni struct {
		Slots  map[string]any   `json:"slots"`
		Ignore []map[string]any `json:"ignore_slots"`
	}
	text, err := os.ReadFile(filepath.Join(data, "patroni.dynamic.json"))
	if errors.Is(err, fs.ErrNotExist) {
		return standbySlot.MatchString, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read patroni.dynamic.json: %w", err)
	}
	// With ignore_slots, Patroni also tolerates slots that it does not list, so an unlisted one may be the user's.
	known := json.Unmarshal(text, &patroni) == nil && len(patroni.Ignore) == 0
	return func(name string) bool {
		_, listed := patroni.Slots[name]
		return standbySlot.MatchString(name) || (known && !listed && isPhysicalSlot(filepath.Join(data, "pg_replslot", name)))
	}, nil
}

// isPhysicalSlot reads a slot's state file: a 16-byte header, a 64-byte name, then the database OID, which is zero for
// a physical slot.
func isPhysicalSlot(slot string) bool {
	text, err := os.ReadFile(filepath.Join(slot, "state"))
	return err == nil && len(text) >= 84 && string(text[80:84]) == "\x00\x00\x00\x00"
}

// HasLogicalSlots reports whether a data directory has a logical replication slot.
func HasLogicalSlots(data string) bool {
	dir := filepath.Join(data, "pg_replslot")
	entries, _ := os.ReadDir(dir)
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return !isPhysicalSlot(filepath.Join(dir, e.Name())) })
}

// DropSlots deletes replication slots from the data directory of a stopped server. Like Postgres, it first renames the
// slot to *.tmp; Postgres deletes such directories at startup.
func DropSlots(data string, which func(name string) bool) (dropped []string, err error) {
	dir := filepath.Join(data, "pg_replslot")
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if !which(e.Name()) {
			continue
		}
		slot := filepath.Join(dir, e.Name())
		if err := durable.Rename(slot, slot+".tmp"); err != nil {
			return dropped, err
		}
		if err := os.RemoveAll(slot + ".tmp"); err != nil {
			return dropped, err
		}
		dropped = append(dropped, e.Name())
	}
	return dropped, err
}
