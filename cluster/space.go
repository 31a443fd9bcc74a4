// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// The thresholds of disk space on the devices of a node's WAL and data.
//
// Postgres crashes when it cannot write WAL, and may then not even start. So a node warns, hands over and refuses
// writes while there is still room. The nodes of a cluster tend to fill up together, so each also holds a "ballast": a
// file that only reserves space, and is deleted when a promotion would not fit otherwise (PROTOCOL 12.5, 12.11).

// Space describes the file system that holds a node's WAL (PROTOCOL 5.2.c). The zero value means unknown.
type Space struct {
	Known   bool
	Size    uint64 // of the file system
	Free    uint64 // what Postgres may still write
	Ballast uint64 // the size of the ballast; zero: there is none
	Segment uint64 // the size of a WAL segment
	Taken   uint64 // consumed during the last SpaceWindow
	Apart   bool   // the state directory is on another device, where a ballast would not help

	DataSize, DataFree uint64 // of the device of the data directory, if pg_wal is on another one

	Inodes     Quota      // of that one of the two devices that has fewer free
	Tablespace FileSystem // the other volume that is under most pressure; zero: none is
	DataBytes  uint64     // the size of the data directory, if a clone beside it may not fit; otherwise zero
}

// Disk space thresholds.
const (
	BallastSize          = 128 << 20
	SpaceWindow          = 2 * time.Second
	ballastVolumeFactor  = 8        // a volume has a ballast if it is at least this many times as large
	spaceMargin          = 64 << 20 // for history files, a checkpoint and our own files
	spacePollInterval    = time.Second
	spacePollIntervalLow = 100 * time.Millisecond
	minFreeDivisor       = 16       // on a small volume, writes need size/minFreeDivisor free
	lowSpaceDivisor      = 10       // warn when less than size/lowSpaceDivisor is free,
	lowSpaceMax          = 10 << 30 // and less than this
)

// DiskPressure grades how short of disk space a node is (PROTOCOL 12.11). Higher is worse.
type DiskPressure int

// The levels of disk pressure. Each begins below a multiple of minFree.
const (
	PressureNone       DiskPressure = iota
	PressureWarning                 // warn the operator
	PressureSwitchover              // 2 × minFree: switch over to a node with clearly more free space
	PressureReadOnly                // minFree: read-only until twice as much is free again
	PressureCritical                // half of it, or filling fast: terminate writers, as a full disk crashes Postgres
)

// fullerDevice returns the size and free space of the device with less free space.
func (s Space) fullerDevice() (size, free uint64) {
	if s.DataSize != 0 && s.DataFree < s.Free {
		return s.DataSize, s.DataFree
	}
	return s.Size, s.Free
}

// Since returns s with Taken set from an earlier sample.
func (s Space) Since(before Space) Space {
	_, was := before.fullerDevice()
	_, free := s.fullerDevice()
	s.Taken = max(was, free) - free
	return s
}

// minFree is the free space below which a primary becomes read-only. Twice PromotionReserve leaves space for a
// promotion, for Postgres' own writes, and for an operator who deletes data.
func (s Space) minFree() uint64 {
	size, _ := s.fullerDevice()
	return min(2*s.PromotionReserve(), size/minFreeDivisor)
}

// ResumeThreshold is the free space at which writes resume.
func (s Space) ResumeThreshold() uint64 { return 2 * s.minFree() }

// Pressure grades the free bytes and inodes of the WAL and data devices. was is the previous result, for hysteresis.
func (s Space) Pressure(was DiskPressure) DiskPressure {
	size, free := s.fullerDevice()
	switch {
	case !s.Known:
		return PressureNone
	case free < min(s.ResumeThreshold(), s.Taken): // at this rate it is full within SpaceWindow
		return PressureCritical
	}
	return max(s.bytePressure(Quota{size, free}, was), s.Inodes.inodePressure(was))
}

// WorthSwitchover reports whether a node with this much free space has so much more that a switchover is worth it.
func (s Space) WorthSwitchover(free uint64) bool {
	_, ours := s.fullerDevice()
	return free >= max(8*s.minFree(), 4*ours)
}

// DescribeFree formats the free space for messages.
func (s Space) DescribeFree() string {
	if s.inodesAreScarcer() {
		return s.Inodes.describeInodes()
	}
	size, free := s.fullerDevice()
	return Quota{size, free}.describeBytes()
}

// describeResumeThreshold formats, in the unit of DescribeFree, how much must be free for writes to resume.
func (s Space) describeResumeThreshold() string {
	if s.inodesAreScarcer() {
		return fmt.Sprintf("%d inodes", 2*min(minFreeInodes, s.Inodes.Total/minFreeDivisor))
	}
	return bytesize.Format(s.ResumeThreshold())
}

// PromotionReserve is the free space that a promotion may need: the first two segments of the new timeline, and a
// margin.
func (s Space) PromotionReserve() uint64 { return 2*s.Segment + spaceMargin }

// Tight reports whether a promotion may run out of disk space, which would crash Postgres.
func (s Space) Tight() bool { return s.Known && s.Free < s.PromotionReserve() }

// ShortageOver reports whether a shortage is over. The threshold is well above PromotionReserve, so that the log does
// not flap.
func (s Space) ShortageOver() bool { return s.Known && s.Free >= 2*s.PromotionReserve() }

// MayPromote reports whether there is enough space for a promotion once the ballast is deleted. That also frees
// inodes on a file system that makes them from free blocks, such as XFS.
func (s Space) MayPromote() bool {
	if !s.Known {
		return true
	}
	hasBytes := s.Free+s.Ballast >= s.PromotionReserve()
	hasInodes := !s.outOfInodes() || s.MustReleaseBallast()
	return hasBytes && hasInodes
}

// MustReleaseBallast reports whether the ballast must be deleted before Postgres becomes read-write (PROTOCOL 5.6.a).
func (s Space) MustReleaseBallast() bool { return s.Tight() && s.Ballast > 0 }

// MustReleaseBallastToFollow reports whether a standby must delete the ballast to fit the first segments of a new
// timeline.
func (s Space) MustReleaseBallastToFollow() bool {
	return s.MustReleaseBallast() && s.Free < 2*s.Segment
}

// NoBallastReason returns why this node has no ballast, or "" if it may have one.
func (s Space) NoBallastReason() string {
	switch {
	case !s.Known:
		return "nothing is known about the file system of pg_wal"
	case s.Apart:
		return "pg_wal is on another device than the state directory, where a reserve file would not help it"
	case s.Size < ballastVolumeFactor*BallastSize:
		return fmt.Sprintf("the volume has %s; volumes of less than %s get no reserve file of %s",
			bytesize.Format(s.Size), bytesize.Format(ballastVolumeFactor*BallastSize), bytesize.Format(BallastSize))
	}
	return ""
}

// ShouldCreateBallast reports whether the ballast is missing and fits. Enough must stay free that the ballast itself
// never causes a shortage.
func (s Space) ShouldCreateBallast() bool {
	mustStayFree := max(BallastSize+s.PromotionReserve(), s.ResumeThreshold())
	return s.NoBallastReason() == "" && s.Ballast == 0 && s.Free >= BallastSize+mustStayFree
}

// MaxRetainedWAL is how much WAL may be retained for a disconnected member, given that held bytes are retained now
// (PROTOCOL 12.4): at most a fifth of the disk, and half of the space that stays free. A member that is rejoining may
// have as much as stays free.
func (s Space) MaxRetainedWAL(held uint64, busy bool) uint64 {
	if busy {
		return (s.Free + held) / 2
	}
	return min(s.Size/5, (s.Free+held)/3)
}

// PollInterval is the interval until free space is polled again. It is short near the limit: a fast disk fills 1 GB a
// second.
func (s Space) PollInterval() time.Duration {
	_, free := s.fullerDevice()
	if s.Known && free < 8*s.PromotionReserve()+1<<30 {
		return spacePollIntervalLow
	}
	return spacePollInterval
}
