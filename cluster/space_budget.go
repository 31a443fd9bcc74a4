// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"

	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// Grades all volumes of a node, in bytes and in inodes: those of tablespaces too, beside the two devices of space.go.

// Quota is the total and the free amount of bytes or of inodes on a file system. The zero value means that there is no
// limit, or none is known: btrfs has no fixed number of inodes.
type Quota struct{ Total, Free uint64 }

// FileSystem is the space on a volume.
type FileSystem struct {
	Path          string // a directory on it
	Bytes, Inodes Quota
}

// DiskBudget is a node's verdict on all its volumes (PROTOCOL 12.14). The zero value means that there is enough space.
type DiskBudget struct {
	Low        bool   `json:"low,omitempty"`         // bytes or inodes are running out on one of them
	Short      string `json:"short,omitempty"`       // what is so short that the cluster cannot rely on this node
	CloneLacks uint64 `json:"clone_lacks,omitempty"` // bytes that are missing for a clone beside the present data
}

// CloneReserve is the space that a clone needs beyond the size of the data, for the WAL that arrives meanwhile.
const CloneReserve = 256 << 20

const (
	minFreeInodes   = 256     // with fewer, a primary refuses writes (PROTOCOL 12.11)
	lowInodesMax    = 100_000 // more free inodes are never a reason to warn
	promotionInodes = 16      // for segments, history files and our own
)

// grade returns the pressure on a quota. Below least, writes are refused; a small volume gets by with less. Above plenty
// there is no warning, however small a share that is. was is the previous result: writes resume only at twice the least.
func (q Quota) grade(least, plenty uint64, was DiskPressure) DiskPressure {
	least = min(least, q.Total/minFreeDivisor)
	staysReadOnly := was >= PressureReadOnly && q.Free < 2*least
	switch {
	case q.Free < least/2:
		return PressureCritical
	case q.Free < least || staysReadOnly:
		return PressureReadOnly
	case q.Free < 2*least:
		return PressureSwitchover
	case q.Free < max(3*least, min(q.Total/lowSpaceDivisor, plenty)):
		return PressureWarning
	}
	return PressureNone
}

func (q Quota) inodePressure(was DiskPressure) DiskPressure {
	return q.grade(minFreeInodes, lowInodesMax, was)
}

func (q Quota) describeBytes() string {
	return bytesize.Format(q.Free) + " of " + bytesize.Format(q.Total)
}
func (q Quota) describeInodes() string { return fmt.Sprintf("%d of %d inodes", q.Free, q.Total) }

func (s Space) bytePressure(q Quota, was DiskPressure) DiskPressure {
	return q.grade(2*s.PromotionReserve(), lowSpaceMax, was)
}

// inodesAreScarcer reports whether inodes, rather than bytes, are what the WAL and data devices lack.
func (s Space) inodesAreScarcer() bool {
	size, free := s.fullerDevice()
	return s.Inodes.inodePressure(PressureReadOnly) > s.bytePressure(Quota{size, free}, PressureReadOnly)
}

// outOfInodes reports whether Postgres is about to fail to create a file.
func (s Space) outOfInodes() bool { return s.Inodes.Total != 0 && s.Inodes.Free < promotionInodes }

// WithInodes returns s with the inodes of a device of the WAL or the data, if it has fewer free ones than those before.
func (s Space) WithInodes(q Quota) Space {
	if q.Total != 0 && (s.Inodes.Total == 0 || q.Free < s.Inodes.Free) {
		s.Inodes = q
	}
	return s
}

// WithTablespace returns s with the volume of a tablespace, if it is under more pressure than those before.
func (s Space) WithTablespace(v FileSystem) Space {
	was, _ := s.gradeFileSystem(s.Tablespace)
	if now, _ := s.gradeFileSystem(v); now > was {
		s.Tablespace = v
	}
	return s
}

// gradeFileSystem returns the pressure on the volume of a tablespace, and what is free of its scarcer resource.
func (s Space) gradeFileSystem(v FileSystem) (DiskPressure, string) {
	bytes, inodes := s.bytePressure(v.Bytes, PressureNone), v.Inodes.inodePressure(PressureNone)
	switch {
	case inodes > bytes:
		return inodes, v.Inodes.describeInodes()
	case bytes != PressureNone:
		return bytes, v.Bytes.describeBytes()
	}
	return PressureNone, ""
}

// TablespaceWarning names the tablespace that is running out of space, or returns "".
func (s Space) TablespaceWarning() string {
	if p, free := s.gradeFileSystem(s.Tablespace); p != PressureNone {
		return fmt.Sprintf("only %s are free for the tablespace in %q", free, s.Tablespace.Path)
	}
	return ""
}

// Budget judges all volumes of a node, given the result of Pressure. A full tablespace counts here and not in Pressure:
// it stops a standby's replay, but on a primary it fails only the statements that write to it.
func (s Space) Budget(p DiskPressure) DiskBudget {
	tablespace, _ := s.gradeFileSystem(s.Tablespace)
	b := DiskBudget{Low: max(p, tablespace) != PressureNone}
	switch {
	case p >= PressureReadOnly || !s.MayPromote():
		b.Low, b.Short = true, "only "+s.DescribeFree()+" are free"
	case tablespace >= PressureReadOnly:
		b.Short = s.TablespaceWarning()
	}
	if free := s.DataDevice().Free; s.DataBytes != 0 && s.DataBytes+CloneReserve > free {
		b.CloneLacks = s.DataBytes + CloneReserve - free
	}
	return b
}

// DataDevice returns the bytes of the file system that holds the data directory.
func (s Space) DataDevice() Quota {
	if s.DataSize != 0 {
		return Quota{s.DataSize, s.DataFree}
	}
	return Quota{s.Size, s.Free}
}

// Exhausted reports whether the devices of the WAL and the data are too full for a standby to go on.
func (s Space) Exhausted() bool {
	_, free := s.fullerDevice()
	return s.Known && (free < 2*s.Segment || s.outOfInodes())
}

// TablespaceExhausted is like Exhausted, for the volumes of tablespaces.
func (s Space) TablespaceExhausted() bool {
	p, _ := s.gradeFileSystem(s.Tablespace)
	return p == PressureCritical
}
