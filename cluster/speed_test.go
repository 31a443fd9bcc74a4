// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"testing"
	"time"
)

// fastNodes are three nodes with good disks, on a gigabit network.
func fastNodes() (all SpeedSamples) {
	for n := Incarnation(1); n <= 3; n++ {
		s := &SpeedSample{Node: n, Fsync: 2 * time.Millisecond, TrialWrites: 400, DiskOps: 3, DiskBytes: 50e3, Traffic: 125e3}
		for _, to := range []Incarnation{n%3 + 1, (n+1)%3 + 1} {
			s.Links = append(s.Links, LinkSample{To: to, Bytes: LinkTrialBytes, Busy: 10 * time.Millisecond, RoundTrip: time.Millisecond})
		}
		all = append(all, s)
	}
	return all
}

// speedCase changes three samples, of which a has a fault.
type speedCase struct {
	name   string
	change func(a, b, c *SpeedSample)
	want   SpeedGrade
}

func TestJudgeDisk(t *testing.T) {
	for _, c := range []speedCase{
		{"throttled", func(a, b, c *SpeedSample) {}, SpeedSlow},
		{"before the trial", func(a, b, c *SpeedSample) { b.TrialWrites = 0 }, SpeedUnproven},
		{"slower, but fast enough", func(a, b, c *SpeedSample) { a.Fsync = 49 * time.Millisecond }, SpeedFine},
		{"a checkpoint", func(a, b, c *SpeedSample) { a.DiskOps, b.TrialWrites, c.TrialWrites = 3000, 0, 0 }, SpeedFine},
		{"a backup", func(a, b, c *SpeedSample) { a.DiskBytes = 100e6 }, SpeedFine},
		{"equal limits, which only one reaches", func(a, b, c *SpeedSample) { a.DiskOps, b.TrialWrites, c.TrialWrites = 100, 200, 200 }, SpeedFine},
		{"one fast disk", func(a, b, c *SpeedSample) { b.Fsync = 100 * time.Millisecond }, SpeedFine},
		{"unknown load", func(a, b, c *SpeedSample) { a.DiskOps = 0 }, SpeedUnknown},
		{"nothing to compare", func(a, b, c *SpeedSample) { b.Fsync, c.Fsync = 0, 0 }, SpeedUnknown},
	} {
		all := fastNodes()
		all[0].Fsync = 700 * time.Millisecond
		c.change(all[0], all[1], all[2])
		if got := all.JudgeDisk(all[0]); got.Grade != c.want || all.JudgeDisk(all[1]).Grade > SpeedUnknown {
			t.Errorf("%s: %+v, and of a peer %+v", c.name, got, all.JudgeDisk(all[1]))
		}
	}
}

func TestJudgeNetwork(t *testing.T) {
	narrow := func(from *SpeedSample, to ...*SpeedSample) {
		for _, o := range to {
			from.linkTo(o).Bytes, from.linkTo(o).Busy = 50e3, LinkTrialTime
		}
	}
	for _, c := range []speedCase{
		{"sends slowly", func(a, b, c *SpeedSample) { narrow(a, b, c) }, SpeedSlow},
		{"receives slowly", func(a, b, c *SpeedSample) { narrow(b, a); narrow(c, a) }, SpeedSlow},
		{"one bad path", func(a, b, c *SpeedSample) { narrow(a, b); narrow(b, a) }, SpeedFine},
		{"a bulk load", func(a, b, c *SpeedSample) { narrow(a, b, c); a.Traffic = 100e6 }, SpeedFine},
		{"all alike", func(a, b, c *SpeedSample) { narrow(a, b, c); narrow(b, a, c); narrow(c, a, b) }, SpeedFine},
		{"distant", func(a, b, c *SpeedSample) { narrow(a, b, c); a.Links[0].RoundTrip = 200 * time.Millisecond }, SpeedFine},
		{"unknown load", func(a, b, c *SpeedSample) { narrow(a, b, c); a.Traffic = 0 }, SpeedUnknown},
		{"nothing to compare", func(a, b, c *SpeedSample) { narrow(a, b, c); b.Links, c.Links = nil, nil }, SpeedUnknown},
	} {
		all := fastNodes()
		c.change(all[0], all[1], all[2])
		if got := all.JudgeNetwork(all[0]); got.Grade != c.want || all.JudgeNetwork(all[1]).Grade > SpeedUnknown {
			t.Errorf("%s: %+v, and of a peer %+v", c.name, got, all.JudgeNetwork(all[1]))
		}
	}
}
