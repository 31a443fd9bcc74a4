// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// Failover is safe only with certain settings: which standbys a commit waits for, fsync, no recovery target, and no
// restart after a crash, since pgquorum decides whether a crashed primary may go on. These are the managed settings.
// They go into a file that the generated postgresql.conf includes after the user's, so that they win (PROTOCOL 12.2).
// The file is written again whenever the node's role or the standbys change.

// PlaceholderStandby is the only standby in synchronous_standby_names of a node that is not the primary. No standby has
// this name, so if such a node took writes, it could not acknowledge them (PROTOCOL 3.1.e).
const PlaceholderStandby = "pgquorum_nobody"

// SyncNames renders synchronous_standby_names. No names and k = 0 give the empty string, that is, asynchronous
// replication (PROTOCOL 3.1.e). Anything else must be a valid quorum.
func SyncNames(names []string, k int) (string, error) {
	if k == 0 && len(names) == 0 {
		return "", nil
	}
	if k < 1 || k > len(names) {
		return "", fmt.Errorf("render synchronous_standby_names: %d of %d names", k, len(names))
	}
	quoted := make([]string, len(names))
	for i, n := range names {
		if n == "" || len(n) > 63 || strings.ContainsAny(n, "\n\r\x00") {
			return "", fmt.Errorf("render synchronous_standby_names: bad name %q", n)
		}
		quoted[i] = QuoteIdent(n)
	}
	return fmt.Sprintf("ANY %d (%s)", k, strings.Join(quoted, ", ")), nil
}

// ManagedParams are the values in the managed file.
type ManagedParams struct {
	Version     int      // major version of Postgres
	SyncNames   []string // the standbys in synchronous_standby_names
	SyncK       int      // how many of them a commit waits for
	SyncCommit  string   // on, or local in async mode
	Recovery    bool     // Postgres runs or starts in recovery
	WALInitZero *bool    // nil: the user's value counts (PROTOCOL 12.2.b)
	SlotName    string
	Awaited     []string          // synchronized_standby_slots; empty: logical consumers wait for a standby (PROTOCOL 12.8)
	CopySlots   bool              // sync_replication_slots (PROTOCOL 12.7)
	Feedback    bool              // hot_standby_feedback, which the logical slots here need
	User        map[string]string // what the user's files, command line and ALTER SYSTEM set
	Limits      map[string]int    // from pg_control: the minimum for recovery (PROTOCOL 12.3)
	Extra       []guc.Setting     // further managed settings, such as a large wal_keep_size during recovery
	ReadOnly    bool              // new writes are refused (PROTOCOL 12.11)
	RecoveryEnd string            // recovery_end_command (PROTOCOL 10.11.d)
}

// SyncCommitMirror is a custom setting that mirrors synchronous_commit. A database owner can override
// synchronous_commit but not this one, so it shows the value in the file.
const SyncCommitMirror = "pgquorum.synchronous_commit"

// Managed renders the managed file.
func Managed(p ManagedParams) (string, error) {
	names, err := SyncNames(p.SyncNames, p.SyncK)
	if err != nil {
		return "", err
	}
	if p.SyncCommit != "on" && p.SyncCommit != "local" && p.SyncCommit != "remote_apply" {
		return "", fmt.Errorf("render managed settings: synchronous_commit %q", p.SyncCommit)
	}
	var b strings.Builder
	b.WriteString(header)
	lines := [][2]string{
		{"synchronous_standby_names", names},
		{"synchronous_commit", p.SyncCommit},
		{SyncCommitMirror, p.SyncCommit},
		{"restart_after_crash", "off"},
		{"hot_standby", "on"},
		{"wal_log_hints", "on"},
		{"fsync", "on"},
		{"full_page_writes", "on"},
	}
	for _, l := range slices.Concat(lines, recoverySettings(p), conditionalSettings(p)) {
		b.WriteString(Line(l[0], l[1]))
	}
	for _, s := range p.Extra {
		b.WriteString(Line(s.Name, s.Value))
	}
	return b.String(), nil
}

// recoverySettings leave it to pgquorum where WAL comes from, and how far it is replayed.
func recoverySettings(p ManagedParams) [][2]string {
	return [][2]string{
		{"recovery_target_timeline", "latest"},
		{"recovery_target", ""},
		{"recovery_target_name", ""},
		{"recovery_target_time", ""},
		{"recovery_target_xid", ""},
		{"recovery_target_lsn", ""},
		{"restore_command", ""},
		{"recovery_end_command", p.RecoveryEnd},
		{"recovery_min_apply_delay", "0"},
		{"primary_conninfo", ConnInfo},
		{"primary_slot_name", p.SlotName},
	}
}

// conditionalSettings returns the managed settings that depend on the version, the node's role or the user's values.
func conditionalSettings(p ManagedParams) (lines [][2]string) {
	if p.Version > 0 && !pgmajors.NoTriggerFile.In(p.Version) {
		lines = append(lines, [2]string{"promote_trigger_file", ""})
	}
	if strings.EqualFold(p.User["wal_level"], "minimal") {
		lines = append(lines, [2]string{"wal_level", "replica"})
	}
	for _, n := range slices.Sorted(maps.Keys(limits)) {
		need, have := max(p.Limits[n], limits[n].least), presetLimit(p.Version, n)
		if v, ok := guc.Int(p.User[n]); ok {
			have = v
		}
		if have < need {
			lines = append(lines, [2]string{n, strconv.Itoa(need)})
		}
	}
	if p.ReadOnly {
		lines = append(lines, [2]string{guc.ReadOnly, "on"})
	}
	if promoting := p.WALInitZero != nil && !*p.WALInitZero; p.Recovery || promoting {
		// A promotion that arrives during replay sleeps this long once more. The setting also paces logical
		// replication, so the user's value applies on a primary.
		lines = append(lines, [2]string{"wal_retrieve_retry_interval", "10ms"})
	}
	if p.Recovery && p.User["wal_receiver_timeout"] == "" { // on a primary it would disconnect subscriptions whose publisher works through a large transaction
		lines = append(lines, [2]string{"wal_receiver_timeout", "5s"})
	}
	if pgmajors.FailoverSlots.In(p.Version) && AllowsLogicalSlots(p.Version, p.User["wal_level"]) {
		lines = append(lines, logicalSlotSettings(p)...)
	}
	if p.WALInitZero != nil {
		v := "off"
		if *p.WALInitZero {
			v = "on"
		}
		lines = append(lines, [2]string{"wal_init_zero", v})
	}
	return lines
}

// AllowsLogicalSlots reports whether there can be logical slots with the user's wal_level, which is never minimal in
// effect.
func AllowsLogicalSlots(major int, walLevel string) bool {
	return strings.EqualFold(walLevel, "logical") || pgmajors.DecodingOnDemand.In(major)
}

// logicalSlotSettings returns the settings that make logical slots survive a failover: standbys copy the slots, and a
// consumer gets only changes that the awaited standbys have. While none is awaited yet, consumers have to wait.
func logicalSlotSettings(p ManagedParams) [][2]string {
	awaited, copies := strings.Join(p.Awaited, ","), "off"
	// A node that is neither primary nor candidate has no consumers. Before 17.7 and 18.1, parallel queries fail if a
	// listed slot does not exist.
	if standby := slices.Equal(p.SyncNames, []string{PlaceholderStandby}); awaited == "" && p.SyncK > 0 && !standby {
		awaited = PlaceholderStandby // a slot that does not exist: Postgres waits for it
	}
	if p.CopySlots {
		copies = "on"
	}
	lines := [][2]string{{"synchronized_standby_slots", awaited}, {"sync_replication_slots", copies}}
	if p.Feedback {
		lines = append(lines, [2]string{"hot_standby_feedback", "on"})
	}
	return lines
}
