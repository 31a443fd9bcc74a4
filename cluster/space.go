// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"time"
)

// Space is what a node knows of the device that holds its WAL (PROTOCOL 5.2.c). In the zero value nothing is known.
type Space struct {
	Known   bool
	Size    uint64 // of the file system
	Free    uint64 // what Postgres may still write
	Ballast uint64 // the size of the ballast; zero: there is none
	Segment uint64 // the size of a WAL segment
	Taken   uint64 // how much more was free SpaceWindow ago
	Apart   bool   // the state directory is on another device, where a ballast would not help

	DataSize, DataFree uint64 // of the device of the data directory, if pg_wal is on another one
}

// Bounds of space.
const (
	BallastSize          = 128 << 20
	SpaceWindow          = 2 * time.Second
	ballastVolumeFactor  = 8        // a volume has a ballast if it is at least this many times as large
	spaceMargin          = 64 << 20 // for history files, a checkpoint and our own files
	spacePollInterval    = time.Second
	spacePollIntervalLow = 100 * time.Millisecond
	minFreeDivisor       = 16       // of a small volume, this part is what is the least for writes
	lowSpaceDivisor      = 10       // an operator hears of it when less than this part is free,
	lowSpaceMax          = 10 << 30 // and less than that
)

// Room is how much room a node has for what is written (PROTOCOL 12.11). More is worse.
type Room int

// The rooms. Each begins below a multiple of what least says.
const (
	RoomEnough Room = iota
	RoomLow         // an operator should hear of it
	RoomShort       // twice the least: a node with clearly more room should be the primary
	RoomNone        // the least: no new writes, until there is twice as much again
	RoomOut         // half of it, or short and filling fast: whoever still writes is ended, because a full disk ends Postgres
)

// fullerDevice is the size of the device with less room, and what is free there.
func (s Space) fullerDevice() (size, free uint64) {
	if s.DataSize != 0 && s.DataFree < s.Free {
		return s.DataSize, s.DataFree
	}
	return s.Size, s.Free
}

// Since is s with what was taken since an earlier look.
func (s Space) Since(before Space) Space {
	_, was := before.fullerDevice()
	_, free := s.fullerDevice()
	s.Taken = max(was, free) - free
	return s
}

// minFree is the free space below which a primary takes no new writes. Twice the limit of a promotion leaves room for one, for what
// Postgres itself writes, and for an operator who deletes something.
func (s Space) minFree() uint64 {
	size, _ := s.fullerDevice()
	return min(2*s.Limit(), size/minFreeDivisor)
}

// Back is the free space with which writes come back.
func (s Space) Back() uint64 { return 2 * s.minFree() }

// Room judges the free space. was is the last answer: writes come back later than they went.
func (s Space) Room(was Room) Room {
	size, free := s.fullerDevice()
	switch least := s.minFree(); {
	case !s.Known:
		return RoomEnough
	case free < least/2, free < min(s.Back(), s.Taken):
		return RoomOut
	case free < least, free < s.Back() && was >= RoomNone:
		return RoomNone
	case free < s.Back():
		return RoomShort
	case free < max(3*least, min(size/lowSpaceDivisor, lowSpaceMax)):
		return RoomLow
	}
	return RoomEnough
}

// Relieved reports whether a node with that much free space has clearly more room, so that a change of the primary is worth it.
func (s Space) Relieved(free uint64) bool {
	_, ours := s.fullerDevice()
	return free >= max(8*s.minFree(), 4*ours)
}

// Left says how much is free.
func (s Space) Left() string {
	size, free := s.fullerDevice()
	return RoughSize(free) + " of " + RoughSize(size)
}

// Limit is the free space that a promotion may need: the first two segments of the new timeline, and a margin.
func (s Space) Limit() uint64 { return 2*s.Segment + spaceMargin }

// Tight reports whether a promotion may run out of space. That would end Postgres.
func (s Space) Tight() bool { return s.Known && s.Free < s.Limit() }

// Roomy reports whether a shortage is over. It is well above the limit, so that the log does not repeat itself.
func (s Space) Roomy() bool { return s.Known && s.Free >= 2*s.Limit() }

// MayPromote reports whether there is room for a promotion once the ballast is deleted.
func (s Space) MayPromote() bool { return !s.Known || s.Free+s.Ballast >= s.Limit() }

// LetGo reports whether the ballast must be deleted before Postgres becomes read-write (PROTOCOL 5.6.a).
func (s Space) LetGo() bool { return s.Tight() && s.Ballast > 0 }

// LetGoToFollow reports whether a standby must delete the ballast to have room for the first segments of a new timeline.
func (s Space) LetGoToFollow() bool { return s.LetGo() && s.Free < 2*s.Segment }

// NoBallast says why this node has no ballast; empty: it may have one.
func (s Space) NoBallast() string {
	switch {
	case !s.Known:
		return "nothing is known of the device of the WAL"
	case s.Apart:
		return "pg_wal is on another device than the state directory, where a reserve would be no help to it"
	case s.Size < ballastVolumeFactor*BallastSize:
		return fmt.Sprintf("the volume has %d MB, and one of less than %d MB gives up no %d MB of it",
			s.Size>>20, ballastVolumeFactor*BallastSize>>20, BallastSize>>20)
	}
	return ""
}

// MakeBallast reports whether a ballast is missing and there is room for it. Enough must stay free beside it, so that the ballast itself
// never causes a shortage.
func (s Space) MakeBallast() bool {
	return s.NoBallast() == "" && s.Ballast == 0 && s.Free >= BallastSize+max(BallastSize+s.Limit(), s.Back())
}

// MostKept is how much WAL may be kept for a member that is away, if held bytes are kept for it now (PROTOCOL 12.4). The
// limit is a fifth of the disk, and half of the space that stays free. A member that is busy with coming back may have as
// much as stays free.
func (s Space) MostKept(held uint64, busy bool) uint64 {
	if busy {
		return (s.Free + held) / 2
	}
	return min(s.Size/5, (s.Free+held)/3)
}

// LookAgain is how soon to look at the devices again. A disk that is nearly full may be full in a moment: a fast one takes 1 GB a second.
func (s Space) LookAgain() time.Duration {
	_, free := s.fullerDevice()
	if s.Known && free < 8*s.Limit()+1<<30 {
		return spacePollIntervalLow
	}
	return spacePollInterval
}

// RoughSize is a number of bytes for people, who need no single one.
func RoughSize(n uint64) string {
	if n < 1<<20 {
		return fmt.Sprintf("%d kB", (n+1023)>>10)
	}
	return fmt.Sprintf("%d MB", n>>20)
}
