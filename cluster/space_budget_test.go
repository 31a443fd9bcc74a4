// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"strings"
	"testing"
)

// TestBudget: bytes, inodes and tablespaces all count for a node's budget, but a tablespace never makes a primary
// read-only (PROTOCOL 12.14).
func TestBudget(t *testing.T) {
	ample := spaceWith(5<<30, 0)
	inodes := func(free uint64) Space {
		return ample.WithInodes(Quota{65536, free}).WithInodes(Quota{}).WithInodes(Quota{65536, 60000})
	}
	tablespace := func(bytes, inodes uint64) Space {
		v := FileSystem{Path: "/cold", Bytes: Quota{10 << 30, bytes}, Inodes: Quota{65536, inodes}}
		return ample.WithTablespace(v).WithTablespace(FileSystem{Path: "/empty", Bytes: Quota{1 << 30, 1 << 30}})
	}
	for _, c := range []struct {
		name            string
		s               Space
		pressure        DiskPressure
		low, mayPromote bool
		short           string
	}{
		{"nothing is known", Space{}, PressureNone, false, true, ""},
		{"no limit on inodes", ample, PressureNone, false, true, ""},
		{"few bytes", spaceWith(500*mb, 0), PressureWarning, true, true, ""},
		{"too few bytes", spaceWith(150*mb, 0), PressureReadOnly, true, true, "only 150 MB of 10 GB are free"},
		{"enough inodes", inodes(7000), PressureNone, false, true, ""},
		{"few inodes", inodes(6000), PressureWarning, true, true, ""},
		{"too few inodes", inodes(255), PressureReadOnly, true, true, "only 255 of 65536 inodes are free"},
		{"no inodes", inodes(3), PressureCritical, true, false, "only 3 of 65536 inodes are free"},
		{"a tablespace with space", tablespace(5<<30, 60000), PressureNone, false, true, ""},
		{"one that fills up", tablespace(500*mb, 60000), PressureNone, true, true, ""},
		{"a full one", tablespace(mb, 60000), PressureNone, true, true, `only 1 MB of 10 GB are free for the tablespace in "/cold"`},
		{"one without inodes", tablespace(5<<30, 0), PressureNone, true, true, `only 0 of 65536 inodes are free for the tablespace in "/cold"`},
	} {
		p := c.s.Pressure(PressureNone)
		if b := c.s.Budget(p); p != c.pressure || b != (DiskBudget{Low: c.low, Short: c.short}) || c.s.MayPromote() != c.mayPromote {
			t.Errorf("%s: pressure %d, %+v, may promote: %t", c.name, p, b, c.s.MayPromote())
		}
	}
	if inodes(511).Pressure(PressureReadOnly) != PressureReadOnly || inodes(512).Pressure(PressureReadOnly) != PressureWarning {
		t.Error("writes do not resume at twice the minimum of inodes")
	}
}

func TestCloneLacks(t *testing.T) {
	s := spaceWith(4<<30, 0)
	for data, want := range map[uint64]uint64{0: 0, 4<<30 - CloneReserve: 0, 4 << 30: CloneReserve} {
		if s.DataBytes = data; s.Budget(PressureNone).CloneLacks != want {
			t.Errorf("%d bytes of data: %+v", data, s.Budget(PressureNone))
		}
	}
	if s.DataBytes, s.DataSize, s.DataFree = 4<<30, 20<<30, 15<<30; s.Budget(PressureNone).CloneLacks != 0 {
		t.Error("a separate WAL device counts for a clone")
	}
}

// TestOutOfInodes: a primary without inodes names them, and hands over only to a node that has enough.
func TestOutOfInodes(t *testing.T) {
	s := spaceWith(5<<30, 0).WithInodes(Quota{65536, 200})
	other := OtherMember{Inc: 2, Name: "b", Room: PressureSwitchover, Free: 5 << 30, Streams: true, Fit: true}
	v := &WritesView{Name: "a", Space: s, Room: s.Pressure(PressureNone), K: 1, Others: []OtherMember{other, other}}
	if o := Decide(WritesTable(), v).Outcome; !o.Refuse || o.HandTo != 0 || !strings.Contains(o.Why, "resume automatically at 512 inodes") {
		t.Errorf("all nodes lack inodes: %+v", o)
	}
	v.Others[0].Room = PressureNone
	if o := Decide(WritesTable(), v).Outcome; o.HandTo != 2 {
		t.Errorf("another node has plenty: %+v", o)
	}
}

// TestShortageIsAPenalty: in an election a shortage counts like a difference, and a warning does not (PROTOCOL 12.14).
func TestShortageIsAPenalty(t *testing.T) {
	short, low := Status{Disk: DiskBudget{Low: true, Short: "full"}}, Status{Disk: DiskBudget{Low: true, CloneLacks: 1}}
	if short.CandidatePenalty() != 1 || low.CandidatePenalty() != 0 {
		t.Errorf("penalties %d and %d", short.CandidatePenalty(), low.CandidatePenalty())
	}
}
