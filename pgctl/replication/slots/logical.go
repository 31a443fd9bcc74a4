// SPDX-License-Identifier: Apache-2.0

package slots

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// A logical slot exists on one server, so its consumer normally loses its place at a failover. From Postgres 17, a
// standby can keep a synchronized "copy" of a slot that has the failover option. This file judges which slots would
// survive, and which of the others can become failover slots (PROTOCOL 12.9, 12.10). The parameter wanted lists the primary's
// failover slots, and have the local server's slots.

// Logical is a logical slot as Postgres lists it.
type Logical struct {
	Name, Database string
	Active         bool // a consumer is connected
	InSnapshot     bool // its consumer may still be reading the tables as of the slot's creation
	Temporary      bool
	Failover       bool   // a failover slot
	Copy           bool   // synced from a primary: the present one on a standby, the previous one on a primary
	Lost           string // the invalidation reason; empty if the slot is valid
}

// LogicalSQL lists the logical slots on any version of Postgres, for ParseLogical.
//
// A slot has no confirmed position while it is being created. Afterwards its first snapshot is held by a replication
// connection that does not stream. Postgres does not tell for which slot, so that counts for all in its database.
const LogicalSQL = `SELECT s.slot_name, s.database, s.active, s.confirmed_flush_lsn IS NULL OR s.datoid IN (
		SELECT a.datid FROM pg_stat_activity a JOIN pg_stat_replication r USING (pid)
		WHERE r.state = 'startup' AND a.backend_xmin IS NOT NULL AND a.datid IS NOT NULL), s.temporary,
	coalesce(j->>'failover', 'f'), coalesce(j->>'synced', 'f'), coalesce(j->>'invalidation_reason', CASE WHEN s.wal_status = 'lost' THEN 'wal_removed' END)
	FROM pg_replication_slots s CROSS JOIN to_jsonb(s) j
	WHERE s.slot_type = 'logical' ORDER BY s.slot_name`

// ParseLogical reads a row of LogicalSQL.
func ParseLogical(r []string) Logical {
	yes := func(i int) bool { return strings.HasPrefix(r[i], "t") }
	return Logical{Name: r[0], Database: r[1], Active: yes(2), InSnapshot: yes(3), Temporary: yes(4), Failover: yes(5), Copy: yes(6), Lost: r[7]}
}

var tableSyncSlot = regexp.MustCompile(`^pg_[0-9]+_sync_[0-9]+_[0-9]+$`)

// CopiesTable reports whether a name is that of a subscription's table synchronisation slot, which lasts only for the
// initial copy.
func CopiesTable(name string) bool { return tableSyncSlot.MatchString(name) }

// ClassifyOnPrimary divides a primary's logical slots into failover slots (keep) and those that the next change of
// primary loses (end). advice explains the latter, and invalidated slots (PROTOCOL 12.10).
func ClassifyOnPrimary(have []Logical, version int) (keep, end, advice []string) {
	for _, s := range have {
		switch {
		case s.Temporary || CopiesTable(s.Name):
		case s.Lost != "":
			advice = append(advice, fmt.Sprintf("the logical slot %s is lost (%s): drop it, and resynchronise its consumer", s.Name, s.Lost))
		case s.Failover:
			keep = append(keep, s.Name)
		default:
			end = append(end, s.Name)
			advice = append(advice, fmt.Sprintf("the logical slot %s will be lost at the next failover or switchover, and its consumer must then resynchronise: %s", s.Name, s.outlook(version)))
		}
	}
	return keep, end, advice
}

// outlook explains why a slot is no failover slot.
func (s Logical) outlook(version int) string {
	switch {
	case !pgmajors.FailoverSlots.In(version):
		return fmt.Sprintf("Postgres %d has no failover slots, %d has (docs/guides/replicate.md#logical-replication)", version, pgmajors.FailoverSlots.Since())
	case s.InSnapshot:
		return "it becomes a failover slot when the first snapshot has been read"
	}
	return "it could not be made a failover slot yet, as this node's log explains"
}

// Convertible reports whether the primary is to make a failover slot of s now (PROTOCOL 12.7.a).
func (s Logical) Convertible(version int) bool {
	lasts := !s.Temporary && !CopiesTable(s.Name) && s.Lost == ""
	return pgmajors.FailoverSlots.In(version) && lasts && !s.Failover && !s.InSnapshot
}

// NotFailoverReady returns the primary's slots that would not survive this standby's promotion, and why (PROTOCOL
// 12.9).
func NotFailoverReady(wanted []string, have []Logical) (names, why []string) {
	for _, name := range wanted {
		i := slices.IndexFunc(have, func(s Logical) bool { return s.Name == name })
		reason := "its copy here begins when the consumer has confirmed newer changes"
		// Postgres keeps a copy temporary until it is usable, and a promotion drops a temporary one.
		if i >= 0 && have[i].Copy && !have[i].Temporary {
			if have[i].Lost == "" {
				continue
			}
			reason = "its copy here is lost (" + have[i].Lost + "), and is being recreated"
		}
		names = append(names, name)
		why = append(why, fmt.Sprintf("the logical slot %s would not survive a failover to this node now: %s", name, reason))
	}
	return names, why
}

// StaleOnStandby returns the logical slots that a standby has left over from its time as primary. Postgres does not
// sync a slot whose name is taken. Before version 16 they are unusable on a standby, and would later lack catalog rows
// removed meanwhile.
func StaleOnStandby(wanted []string, have []Logical, version int) (names []string) {
	for _, s := range have {
		if !s.Active && !s.Copy && (s.Failover || slices.Contains(wanted, s.Name) || !pgmajors.DecodingOnStandby.In(version)) {
			names = append(names, s.Name)
		}
	}
	return names
}
