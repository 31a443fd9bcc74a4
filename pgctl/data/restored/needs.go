// SPDX-License-Identifier: Apache-2.0

package restored

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// Recovery of a backup fails without some of the settings under which its WAL was written: an extension's records need
// its library, and prepared transactions, slots and replication origins need room. Those settings may have changed
// during the period that is replayed. Needs collects them from every configuration of that period: all libraries, and
// the highest value of each limit.

// Settings that more than one package names.
const (
	Preload     = "shared_preload_libraries"
	MaxPrepared = "max_prepared_transactions"
)

const (
	maxSlots   = "max_replication_slots"
	maxOrigins = "max_active_replication_origins"
	// generous stands in for a limit that no backup records, because it may have been an argument of the server.
	generous = 500
)

// Names are the settings that Needs takes.
var Names = []string{Preload, MaxPrepared, maxSlots, maxOrigins, "max_connections", "max_locks_per_transaction", "max_wal_senders", "max_worker_processes"}

// Needs covers several configurations at once. The zero value covers none.
type Needs struct {
	Libraries []string       // of all of them, in the order in which they were added
	Limits    map[string]int // the highest of each
}

// Add widens the needs by a setting. It ignores one that is not among Names, or that is malformed.
func (n *Needs) Add(name, value string) {
	if name == Preload {
		for library := range strings.SplitSeq(value, ",") {
			if library = strings.TrimSpace(library); library != "" && !slices.Contains(n.Libraries, library) {
				n.Libraries = append(n.Libraries, library)
			}
		}
	} else if limit, err := strconv.Atoi(strings.TrimSpace(value)); err == nil && slices.Contains(Names, name) {
		n.Raise(name, limit)
	}
}

// Raise makes a limit at least so high.
func (n *Needs) Raise(name string, limit int) {
	if n.Limits == nil {
		n.Limits = map[string]int{}
	}
	n.Limits[name] = max(n.Limits[name], limit)
}

// AllowForArguments raises the limits that the data may exceed, although no file tells their values.
func (n *Needs) AllowForArguments(major int) {
	n.Raise(MaxPrepared, generous)
	n.Raise(maxSlots, generous)
	if pgmajors.OriginLimit.In(major) {
		n.Raise(maxOrigins, generous)
	}
}

// Settings returns the needs as name=value.
func (n *Needs) Settings() []string {
	all := []string{Preload + "=" + strings.Join(n.Libraries, ",")}
	for _, name := range slices.Sorted(maps.Keys(n.Limits)) {
		all = append(all, name+"="+strconv.Itoa(n.Limits[name]))
	}
	return all
}

// LibrariesBeyond returns the libraries of a list that another list lacks.
func LibrariesBeyond(list, other string) []string {
	var n Needs
	n.Add(Preload, other)
	known := len(n.Libraries)
	n.Add(Preload, list)
	return n.Libraries[known:]
}
