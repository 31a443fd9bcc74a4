// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// Is a node's disk or network slow? Fixed limits cannot tell: a slow fsync may only mean a busy disk, or storage that all
// nodes share. So the nodes measure at the same time, in a "round", and each is judged against the others. A "trial" is
// a short burst of writes or traffic that shows what a device could carry (PROTOCOL 26).

// The sizes of the trials, which are alike on all nodes (PROTOCOL 26.2).
const (
	DiskTrialWrites = 512
	DiskTrialBlock  = 32 << 10
	DiskTrialTime   = time.Second
	LinkTrialBytes  = 512 << 10
	LinkTrialTime   = 1500 * time.Millisecond
)

const (
	slowFsync      = 50 * time.Millisecond
	slowTransfer   = 200 * time.Millisecond
	kernelTick     = 4 * time.Millisecond // in which LinkSample.Busy is counted
	slowStartTrips = 8                    // that TCP may need for LinkTrialBytes on any link
	farBetter      = 8                    // times
	diskHeadroom   = 4                    // less than farBetter, because a trial has only one writer
)

// Speed is a node's part in the search for slow nodes (PROTOCOL 26). It is zero in a cluster where nothing waits.
type Speed struct {
	Round  SpeedRound   `json:"round,omitzero"`   // as primary: what all data nodes are to measure
	Sample *SpeedSample `json:"sample,omitempty"` // its last one

	SlowDisk    bool `json:"slow_disk,omitempty"`
	SlowNetwork bool `json:"slow_network,omitempty"`
}

// Slow reports whether the node has found itself far slower than its peers.
func (s Speed) Slow() bool { return s.SlowDisk || s.SlowNetwork }

// SpeedRound has the nodes measure at the same time, so that a cause that they share affects them alike.
type SpeedRound struct {
	ID    int64 `json:"id"`              // its beginning, on the primary's clock
	Disks bool  `json:"disks,omitempty"` // with trials of the disks
	Links bool  `json:"links,omitempty"` // and of the links
}

// SpeedSample is what one node has measured in a round. Zero means unknown. Rates are per second.
type SpeedSample struct {
	Node  Incarnation `json:"node"`
	Round int64       `json:"round"`

	Fsync       time.Duration `json:"fsync,omitempty"`        // without waits for a CPU
	TrialWrites int64         `json:"trial_writes,omitempty"` // completed within DiskTrialTime
	Links       []LinkSample  `json:"links,omitempty"`

	// The node's whole load since the round before.
	DiskOps   int64 `json:"disk_ops,omitempty"`
	DiskBytes int64 `json:"disk_bytes,omitempty"`
	Traffic   int64 `json:"traffic,omitempty"` // bytes, in the busier direction
}

// LinkSample is the kernel's account of a trial transfer.
type LinkSample struct {
	To            Incarnation   `json:"to"`
	Bytes         int64         `json:"bytes"` // acknowledged
	Busy          time.Duration `json:"busy"`  // without the time in which it waited for either program
	RoundTrip     time.Duration `json:"round_trip"`
	Retransmitted int64         `json:"retransmitted,omitempty"` // packets
}

func (l *LinkSample) rate() int64 { return l.Bytes * 1000 / max(l.Busy, kernelTick).Milliseconds() }

// slow reports whether the transfer took longer than distance explains.
func (l *LinkSample) slow() bool { return l.Busy >= slowTransfer+slowStartTrips*l.RoundTrip }

// SpeedGrade is what one round says about a disk or a network.
type SpeedGrade uint8

// The grades, from the best to the worst.
const (
	SpeedFine     SpeedGrade = iota // or as slow as the others, or busy
	SpeedUnknown                    // a figure is missing
	SpeedUnproven                   // far slower than the others, but only a trial can tell whether load is the cause
	SpeedSlow
)

// SpeedFinding is a grade with its evidence, which the two worst grades have.
type SpeedFinding struct {
	Grade   SpeedGrade
	Figures string
	Better  []Incarnation // the nodes that did far better
}

// SpeedSamples are those of one round.
type SpeedSamples []*SpeedSample

// JudgeDisk compares a node's disk with the others (PROTOCOL 26.3). A busy disk answers late too, so the others have to
// show that they could carry several times its load.
func (all SpeedSamples) JudgeDisk(n *SpeedSample) SpeedFinding {
	load := diskHeadroom * max(n.DiskOps, n.DiskBytes/DiskTrialBlock)
	isFast := n.Fsync != 0 && n.Fsync < slowFsync
	isBusierThanAnyTrial := load > DiskTrialWrites
	if isFast || isBusierThanAnyTrial {
		return SpeedFinding{}
	}
	f := SpeedFinding{Grade: SpeedSlow}
	others := 0
	var theirs time.Duration // the slowest fsync of the better nodes
	for _, o := range all {
		if o == n || o.Fsync == 0 {
			continue
		}
		others++
		untried := o.TrialWrites == 0
		mayCarryLoad := untried || o.TrialWrites >= load
		if farBetter*o.Fsync > n.Fsync || !mayCarryLoad {
			continue
		}
		f.Better = append(f.Better, o.Node)
		theirs = max(theirs, o.Fsync)
		if untried {
			f.Grade = SpeedUnproven
		}
	}
	switch {
	case n.Fsync == 0 || n.DiskOps == 0 || others == 0:
		return SpeedFinding{Grade: SpeedUnknown}
	case 2*len(f.Better) <= others: // most of the others must be better
		return SpeedFinding{}
	}
	f.Figures = fmt.Sprintf("an fsync takes %d ms at %d disk operations a second, and %.1f ms on other nodes", n.Fsync.Milliseconds(), n.DiskOps, 1000*theirs.Seconds())
	return f
}

// JudgeNetwork compares a node's links with those among the others, in each direction (PROTOCOL 26.4).
func (all SpeedSamples) JudgeNetwork(n *SpeedSample) SpeedFinding {
	out := all.judgeDirection(n, "sends", (*SpeedSample).linkTo)
	in := all.judgeDirection(n, "receives", func(near, far *SpeedSample) *LinkSample { return far.linkTo(near) })
	if in.Grade > out.Grade {
		return in
	}
	return out
}

func (s *SpeedSample) linkTo(o *SpeedSample) *LinkSample {
	if i := slices.IndexFunc(s.Links, func(l LinkSample) bool { return l.To == o.Node }); i >= 0 {
		return &s.Links[i]
	}
	return nil
}

// judgeDirection blames a node only if a third one does far better with the same far end. On a full link a trial gets
// only a share, so the node's whole traffic counts for it.
func (all SpeedSamples) judgeDirection(n *SpeedSample, verb string, link func(near, far *SpeedSample) *LinkSample) SpeedFinding {
	f := SpeedFinding{Grade: SpeedUnknown}
	for _, far := range all {
		own := link(n, far)
		if own == nil {
			continue
		}
		rate, best := max(own.rate(), n.Traffic), int64(0)
		for _, third := range all {
			if l := link(third, far); l != nil && third != n {
				best = max(best, l.rate())
				if l.rate() >= farBetter*rate {
					f.Better = append(f.Better, third.Node, far.Node)
				}
			}
		}
		othersAreNoBetter := best != 0 && best < farBetter*rate
		switch {
		case !own.slow() || othersAreNoBetter:
			return SpeedFinding{}
		case best != 0 && n.Traffic != 0:
			f.Grade = SpeedSlow
			f.Figures = fmt.Sprintf("in a trial it %s %.2f Mbit/s, with %d retransmissions in %s, and other nodes %.0f Mbit/s",
				verb, megabits(own.rate()), own.Retransmitted, bytesize.Format(own.Bytes), megabits(best))
		}
	}
	return f
}

func megabits(bytes int64) float64 { return float64(bytes) * 8 / 1e6 }
