// SPDX-License-Identifier: Apache-2.0

package pgmajors

import (
	"fmt"
	"slices"
)

// Major is one major version of Postgres.
type Major struct {
	Number         int
	ControlVersion uint32 // PG_CONTROL_VERSION
	Control        ControlLayout
	WALMagic       uint16 // XLOG_PAGE_MAGIC
	WALOverwrite   uint16 // XLP_FIRST_IS_OVERWRITE_CONTRECORD, the highest flag of a WAL page
	Locks          int    // the default of max_locks_per_transaction; other values keep their capacity in proportion to it
	PinWait        string // the wait event of replay that waits for a buffer pin
	Adds           Feature
}

// ControlLayout has the offsets in pg_control that have changed between versions.
type ControlLayout struct{ CheckpointTime, MinRecoveryPoint, MaxConnections, BlockSize, WALBlockSize, Checksums, MockNonce, CRC int }

var (
	control13 = ControlLayout{104, 136, 180, 216, 224, 252, 256, 288}
	control18 = ControlLayout{104, 136, 180, 216, 224, 252, 257, 292}
	control19 = ControlLayout{112, 144, 188, 224, 236, 268, 273, 308}
)

// table is in ascending order. Debian has no 14, so 13 is here to test what the two have in common.
var table = [...]Major{
	{13, 1300, control13, 0xD106, 0x8, 64, "BufferPin", 0},
	{14, 1300, control13, 0xD10D, 0x8, 64, "BufferPin", IdleSessionTimeout | QuietInitdb | RecoverySyncMethod},
	{15, 1300, control13, 0xD110, 0x8, 64, "BufferPin", BackupTargets | DatabaseCollationVersion | IdentView | SharedMemorySize | UpgradeNoSync | WALCompressionMethods},
	{16, 1300, control13, 0xD113, 0x8, 64, "BufferPin", InitdbSettings | GrantsByGrantor | NoTriggerFile | DecodingOnStandby | HBARegex | RuleIncludes},
	{17, 1700, control13, 0xD116, 0x8, 64, "BufferPin", FailoverSlots | LoginTriggers | TransactionTimeout | UpgradeKeepsSubscriptions | DirectTLS},
	{18, 1800, control18, 0xD118, 0x8, 64, "BufferPin", ChecksumsByDefault | UpgradeKeepsStatistics | OriginLimit | WideStatisticsKeys},
	{19, 1905, control19, 0xD122, 0x4, 128, "BufferCleanup", DecodingOnDemand},
}

// Oldest is the oldest supported version.
const Oldest = 14

// Feature is something that a version has introduced, and all later ones have.
type Feature uint32

// The features that pgquorum depends on.
const (
	IdleSessionTimeout        Feature = 1 << iota // the setting idle_session_timeout
	QuietInitdb                                   // initdb --no-instructions
	RecoverySyncMethod                            // the setting recovery_init_sync_method
	BackupTargets                                 // BASE_BACKUP has options in parentheses, targets, and one COPY stream
	DatabaseCollationVersion                      // pg_database.datcollversion, and template0 has OID 4
	IdentView                                     // pg_ident_file_mappings
	SharedMemorySize                              // postgres -C shared_memory_size
	UpgradeNoSync                                 // pg_upgrade --no-sync
	InitdbSettings                                // initdb -c
	GrantsByGrantor                               // each grantor's grant of a role is one of its own
	NoTriggerFile                                 // promote_trigger_file is gone
	DecodingOnStandby                             // users can have logical slots on a standby
	HBARegex                                      // regular expressions in pg_hba.conf
	RuleIncludes                                  // include directives in pg_hba.conf and pg_ident.conf
	FailoverSlots                                 // standbys synchronize logical slots
	LoginTriggers                                 // event triggers on login, and the setting event_triggers
	TransactionTimeout                            // the setting transaction_timeout
	UpgradeKeepsSubscriptions                     // pg_upgrade from this version keeps their state
	ChecksumsByDefault                            // initdb --no-data-checksums
	UpgradeKeepsStatistics                        // pg_upgrade to this version does; vacuumdb --missing-stats-only
	DecodingOnDemand                              // logical slots work with wal_level=replica
	WALCompressionMethods                         // a page image in the WAL names its method of compression
	OriginLimit                                   // the setting max_active_replication_origins
	WideStatisticsKeys                            // a commit record names dropped statistics by 64-bit IDs
	DirectTLS                                     // sslnegotiation=direct
)

// Since is the version that introduced the feature.
func (f Feature) Since() int {
	return table[slices.IndexFunc(table[:], func(m Major) bool { return m.Adds&f != 0 })].Number
}

// In reports whether a version has the feature.
func (f Feature) In(major int) bool { return major >= f.Since() }

// Newest is the newest supported version.
func Newest() int { return table[len(table)-1].Number }

// Nearest returns a version's row, or for one outside the table the closest. File formats must not be guessed that way.
func Nearest(major int) Major {
	return table[min(max(major-table[0].Number, 0), len(table)-1)]
}

// SameLocks is the max_locks_per_transaction with which version to holds as many locks as version from does with n.
func SameLocks(n, from, to int) int { return n * Nearest(to).Locks / Nearest(from).Locks }

// ByControlVersion returns a version that writes this format of pg_control.
func ByControlVersion(version uint32) (Major, bool) {
	return find(func(m *Major) bool { return m.ControlVersion == version })
}

// ByWALMagic returns the version whose WAL pages begin with this number.
func ByWALMagic(magic uint16) (Major, bool) {
	return find(func(m *Major) bool { return m.WALMagic == magic })
}

func find(match func(*Major) bool) (Major, bool) {
	for i := range table {
		if match(&table[i]) {
			return table[i], true
		}
	}
	return Major{}, false
}

// Supported names the supported versions, for messages.
func Supported() string { return fmt.Sprintf("Postgres %d to %d", Oldest, Newest()) }

// Check returns an error if an image's version is not in the table.
func Check(major int) error {
	switch {
	case major > Newest():
		return fmt.Errorf("this image has Postgres %d, and this pgquorum supports %s: build the image with a newer pgquorum, or on one of those", major, Supported())
	case major < table[0].Number:
		return fmt.Errorf("this image has Postgres %d, and pgquorum supports %s: build the image on one of those, and restore a pg_dumpall into it", major, Supported())
	}
	return nil
}
