// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// pg_control is parsed here, rather than by pg_controldata, so that it can be read for every supported major version
// without its programs. The file is a C struct with a CRC. Its first fields are at the same offsets in all versions,
// and package pgmajors has the offsets of the others.

// DBState is the state field of pg_control.
type DBState uint32

// The states, as Postgres numbers them.
const (
	StateStartup DBState = iota
	StateShutDown
	StateShutDownInRecovery
	StateShuttingDown
	StateInCrashRecovery
	StateInArchiveRecovery
	StateInProduction
)

func (s DBState) String() string {
	names := [...]string{
		"starting up", "shut down", "shut down in recovery", "shutting down",
		"in crash recovery", "in archive recovery", "in production",
	}
	if int(s) < len(names) {
		return names[s]
	}
	return fmt.Sprintf("state %d", uint32(s))
}

// Control is the part of global/pg_control that pgquorum uses.
type Control struct {
	SystemID       cluster.SystemID
	CatalogVersion uint32
	State          DBState

	Checkpoint         cluster.LSN // where the last checkpoint record is
	Redo               cluster.LSN // where recovery from it starts
	CheckpointTimeline cluster.Timeline
	CheckpointTime     time.Time // when it began

	MinRecoveryPoint    cluster.LSN
	MinRecoveryTimeline cluster.Timeline

	WALBlockSize   uint32
	WALSegmentSize uint32

	BlockSize     uint32
	SegmentBlocks uint32 // in each file of a relation
	DataChecksums bool

	MockNonce [32]byte // from which Postgres derives the SCRAM salt of a role that has none

	Limits map[string]int // the parameters that a hot standby needs at least as high as its primary

	wasReset bool // it shows a shutdown with wal_level=minimal, as pg_resetwal leaves it; no server of ours runs with that
}

// Timeline is the newest timeline that the control file names.
func (c Control) Timeline() cluster.Timeline { return max(c.CheckpointTimeline, c.MinRecoveryTimeline) }

// WALSizeSettings returns min_wal_size and max_wal_size for a server that does not read the data directory's
// configuration. With large segments it would not start on the defaults.
func (c Control) WALSizeSettings() []string {
	two := 2 * int(c.WALSegmentSize>>20)
	return []string{fmt.Sprintf("min_wal_size=%dMB", max(80, two)), fmt.Sprintf("max_wal_size=%dMB", max(1024, two))}
}

// ErrControlChecksum means that pg_control does not match its own checksum.
var ErrControlChecksum = errors.New("pg_control does not match its checksum")

const (
	controlHeader = 16 // the same in all versions: system identifier, version of the file, version of the catalog
	controlReads  = 20 // a running server may write the file while we read it
)

// ReadControl reads and checks pg_control of a data directory. A server may run on it.
func ReadControl(pgdata string) (Control, error) {
	path := filepath.Join(pgdata, "global", "pg_control")
	for try := 1; ; try++ {
		b, err := os.ReadFile(path)
		if err != nil {
			return Control{}, fmt.Errorf("read control file: %w", err)
		}
		c, err := ParseControl(b)
		if err == nil || !errors.Is(err, ErrControlChecksum) || try == controlReads {
			return c, err
		}
		time.Sleep(time.Millisecond)
	}
}

// ParseControl parses the bytes of pg_control.
func ParseControl(b []byte) (Control, error) {
	if len(b) < controlHeader {
		return Control{}, fmt.Errorf("parse control file: %d bytes are too few", len(b))
	}
	le := binary.LittleEndian
	c := Control{SystemID: cluster.SystemID(le.Uint64(b)), CatalogVersion: le.Uint32(b[12:])}
	version := le.Uint32(b[8:])
	m, known := pgmajors.ByControlVersion(version)
	if !known {
		return Control{}, fmt.Errorf("parse control file: unknown version %d: the file is damaged, or not from a release of %s", version, pgmajors.Supported())
	}
	at := m.Control
	if len(b) < at.CRC+4 {
		return Control{}, fmt.Errorf("parse control file: %d bytes are too few", len(b))
	}
	if crc32.Checksum(b[:at.CRC], castagnoli) != le.Uint32(b[at.CRC:]) {
		return Control{}, fmt.Errorf("parse control file: %w", ErrControlChecksum)
	}
	c.State = DBState(le.Uint32(b[16:]))
	c.Checkpoint = cluster.LSN(le.Uint64(b[32:]))
	c.Redo = cluster.LSN(le.Uint64(b[40:]))
	c.CheckpointTimeline = cluster.Timeline(le.Uint32(b[48:]))
	c.CheckpointTime = time.Unix(int64(le.Uint64(b[at.CheckpointTime:])), 0) //nolint:gosec // it is a signed number there
	c.MinRecoveryPoint = cluster.LSN(le.Uint64(b[at.MinRecoveryPoint:]))
	c.MinRecoveryTimeline = cluster.Timeline(le.Uint32(b[at.MinRecoveryPoint+8:]))
	c.WALBlockSize = le.Uint32(b[at.WALBlockSize:])
	c.WALSegmentSize = le.Uint32(b[at.WALBlockSize+4:])
	c.BlockSize, c.SegmentBlocks = le.Uint32(b[at.BlockSize:]), le.Uint32(b[at.BlockSize+4:])
	c.DataChecksums = le.Uint32(b[at.Checksums:]) == 1 // higher values: they are being turned on or off
	copy(c.MockNonce[:], b[at.MockNonce:])
	c.wasReset = c.State == StateShutDown && le.Uint32(b[walLevelAt(at):]) == walLevelMinimal
	c.Limits = map[string]int{}
	for i, name := range []string{"max_connections", "max_worker_processes", "max_wal_senders", "max_prepared_transactions", "max_locks_per_transaction"} {
		c.Limits[name] = int(int32(le.Uint32(b[at.MaxConnections+4*i:])))
	}
	if n := c.WALSegmentSize; n < 1<<20 || n > 1<<30 || n&(n-1) != 0 {
		return Control{}, fmt.Errorf("parse control file: wal segments of %d bytes", n)
	}
	return c, nil
}

// SetSystemID changes the system identifier of data on which no server runs. Its WAL must be reset afterwards.
func SetSystemID(pgdata string, id cluster.SystemID) error {
	return editControl(pgdata, func(b []byte, _ pgmajors.ControlLayout) {
		binary.LittleEndian.PutUint64(b, uint64(id))
	})
}

// The values of wal_level in pg_control.
const (
	walLevelMinimal = 0
	walLevelReplica = 1
)

// walLevelAt returns the offset of wal_level, which wal_log_hints and max_connections follow.
func walLevelAt(at pgmajors.ControlLayout) int { return at.MaxConnections - 8 }

// AllowRecovery lets a server start in recovery on data whose WAL was reset, and leaves other data alone. PostgreSQL
// refuses to replay WAL of wal_level=minimal, although none follows the shutdown checkpoint.
func AllowRecovery(pgdata string) error {
	c, err := ReadControl(pgdata)
	if err != nil || !c.wasReset {
		return err
	}
	// Stubs are history files of timelines without WAL. Recovery and standbys need a file for each number.
	if err := WriteStubs(filepath.Join(pgdata, "pg_wal"), 1, c.Timeline()+1); err != nil { // in place of deleted history files
		return err
	}
	return editControl(pgdata, func(b []byte, at pgmajors.ControlLayout) {
		binary.LittleEndian.PutUint32(b[walLevelAt(at):], walLevelReplica)
	})
}

// editControl changes pg_control of data on which no server runs. Like PostgreSQL, it overwrites the file in place: what
// counts fits into one sector.
func editControl(pgdata string, edit func(b []byte, at pgmajors.ControlLayout)) error {
	path := filepath.Join(pgdata, "global", "pg_control")
	b, err := os.ReadFile(path)
	if err == nil {
		_, err = ParseControl(b)
	}
	if err != nil {
		return err
	}
	le := binary.LittleEndian
	m, _ := pgmajors.ByControlVersion(le.Uint32(b[8:]))
	edit(b, m.Control)
	le.PutUint32(b[m.Control.CRC:], crc32.Checksum(b[:m.Control.CRC], castagnoli))
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Sync(), f.Close())
}
