// SPDX-License-Identifier: Apache-2.0

package guc

import (
	"slices"
	"strings"
)

// Failover is safe only if pgquorum controls certain settings, such as the synchronous standbys and where a standby
// streams from. It writes them into a generated file that comes after the user's postgresql.conf. Two sources would
// still override that file: the command line, where such a setting is refused, and postgresql.auto.conf, from which it
// is removed.

// Managed is a setting that failover depends on.
type Managed struct {
	Name string // a trailing * is a wildcard
	// InFiles is true if the user's configuration files may set it. All others are overridden by a generated file.
	InFiles bool
	// Allow reports whether the command line may set this value; nil allows none. The command line overrides every file
	// until restart, so a setting that pgquorum changes at run time must not be there at all.
	Allow    func(value string) bool
	Refused  string // the other values, for the manual
	why, Fix string // why the command line is refused, and the fix
}

const (
	whySyncStandbys = "is managed by pgquorum: the cluster chooses the synchronous standbys"
	whyUpstream     = "is managed by pgquorum: the cluster chooses each node's upstream"
	whyRecovery     = "is managed by pgquorum: a member of a cluster always recovers to the end of the latest timeline"
	whyNeeded       = "is managed by pgquorum: replication and failover do not work with this value"
	whyPinned       = "is managed by pgquorum, which has to change it while the server runs"
	fixRemove       = "remove it from the command line"
	fixSession      = "remove it from the command line; roles, databases and sessions may still set it for themselves"
	fixRestore      = "remove it from the command line; to restore a backup to a point in time, use PGQUORUM_RESTORE (docs/guides/restore.md), or a container without PGQUORUM_PEERS"
	fixSwitch       = "remove it; pgquorum switchover changes the primary"
)

// ReadOnly is the setting with which a primary refuses new writes (PROTOCOL 12.11).
const ReadOnly = "default_transaction_read_only"

// Table has every managed setting, in alphabetical order (PROTOCOL 12.1, 12.2).
var Table = []Managed{
	{Name: ReadOnly, InFiles: true, Allow: isOff, Refused: "`on`", why: whyNeeded, Fix: fixSession},
	{Name: "fsync", Allow: On, Refused: "`off`", why: whyNeeded, Fix: "remove it (also -F)"},
	{Name: "full_page_writes", Allow: On, Refused: "`off`", why: whyNeeded, Fix: fixRemove},
	{Name: "hot_standby", Allow: On, Refused: "`off`", why: whyNeeded, Fix: fixRemove},
	{Name: "max_replication_slots", InFiles: true, Allow: notZero, Refused: "`0`", why: whyNeeded, Fix: fixRemove},
	{Name: "max_wal_senders", InFiles: true, Allow: notZero, Refused: "`0`", why: whyNeeded, Fix: fixRemove},
	{Name: "primary_conninfo", why: whyUpstream, Fix: fixRemove},
	{Name: "primary_slot_name", why: whyUpstream, Fix: fixRemove},
	{Name: "promote_trigger_file", why: whyUpstream, Fix: fixSwitch},
	{Name: "recovery_end_command", why: whyRecovery, Fix: fixRemove},
	{Name: "recovery_min_apply_delay", Allow: isZero, Refused: "all but `0`", why: whyRecovery, Fix: fixRemove},
	{Name: "recovery_target*", why: whyRecovery, Fix: fixRestore},
	{Name: "restart_after_crash", why: whyPinned, Fix: fixRemove},
	{Name: "restore_command", why: whyUpstream, Fix: fixRemove},
	{Name: "standby_mode", why: whyUpstream, Fix: fixRemove},
	{Name: "sync_replication_slots", why: whyPinned, Fix: "remove it; logical slots with failover = true are synchronized automatically"},
	{Name: "synchronized_standby_slots", why: whySyncStandbys, Fix: "remove it; the consumers of logical slots wait for as many standbys as commits do"},
	{Name: "synchronous_commit", why: whyPinned, Fix: fixSession},
	{Name: "synchronous_standby_names", why: whySyncStandbys, Fix: "remove it; PGQUORUM_DURABILITY sets the durability of commits"},
	{Name: "trigger_file", why: whyUpstream, Fix: fixSwitch},
	{Name: "wal_init_zero", InFiles: true, why: whyPinned, Fix: "set it in postgresql.conf instead"},
	{Name: "wal_level", InFiles: true, Allow: notMinimal, Refused: "`minimal`", why: whyNeeded, Fix: "replica and logical are possible"},
	{Name: "wal_log_hints", Allow: On, Refused: "`off`", why: whyNeeded, Fix: fixRemove},
	{Name: "wal_retrieve_retry_interval", InFiles: true, why: whyPinned, Fix: "set it in postgresql.conf instead; it applies on a primary"},
}

// locationSettings are on the server's command line. hba_file and ident_file are there too, but stay the user's: they
// name the rules that the generated files copy.
var locationSettings = []string{"config_file", "data_directory"}

// IsManaged reports whether pgquorum always owns a setting, so that the user's value is removed from
// postgresql.auto.conf.
func IsManaged(name string) bool {
	m, ok := findManaged(name)
	return (ok && !m.InFiles) || slices.Contains(locationSettings, name)
}

// BlocksReplication reports whether no standby could follow a server with this value, of a setting that users may
// otherwise choose. The generated file overrides such a value in postgresql.conf, but not in postgresql.auto.conf,
// which is read last.
func BlocksReplication(name, value string) bool {
	m, ok := findManaged(name)
	return ok && m.InFiles && m.Allow != nil && !m.Allow(value) && name != ReadOnly
}

// ManagedReason completes a sentence about a setting that the cluster's configuration cannot have with this value. It
// returns "" for any other.
func ManagedReason(name, value string) string {
	m, ok := findManaged(name)
	if !ok || (m.InFiles && (value == "" || !BlocksReplication(name, value))) {
		return ""
	}
	if m.Fix == fixSession {
		return m.why + "; roles, databases and sessions may set it for themselves"
	}
	return m.why
}

func findManaged(name string) (Managed, bool) {
	for _, m := range Table {
		prefix, many := strings.CutSuffix(m.Name, "*")
		if name == m.Name || (many && strings.HasPrefix(name, prefix)) {
			return m, true
		}
	}
	return Managed{}, false
}

// On reports whether Postgres parses a value as true. Postgres also accepts prefixes.
func On(v string) bool {
	v = strings.ToLower(v)
	return (v != "" && (strings.HasPrefix("true", v) || strings.HasPrefix("yes", v))) || v == "on" || v == "1"
}

func isOff(v string) bool {
	v = strings.ToLower(v)
	return (v != "" && (strings.HasPrefix("false", v) || strings.HasPrefix("no", v))) || v == "off" || v == "of" || v == "0"
}

// isZero reports whether a value is 0, with or without a unit of time.
func isZero(v string) bool {
	return v != "" && strings.Trim(strings.TrimRight(v, "usmhdin "), "0") == ""
}
func notZero(v string) bool    { return !isZero(v) }
func notMinimal(v string) bool { return !strings.EqualFold(v, "minimal") }
