// SPDX-License-Identifier: Apache-2.0

package impair

import (
	"cmp"
	"time"
)

// Direction selects what a node sends to the other nodes, what it receives from them, or both.
type Direction string

// The directions, as scenarios name them.
const (
	Out  Direction = "out"
	In   Direction = "in"
	Both Direction = "both"
)

// Each returns Out, In, or the two.
func (d Direction) Each() []Direction {
	if d == Both {
		return []Direction{Out, In}
	}
	return []Direction{d}
}

const (
	// FullPacket is the size of the largest packet, in bytes.
	FullPacket = 1500
	// MaxQueue is how long a packet may wait for a link that is full.
	MaxQueue = 100 * time.Millisecond
)

// Link is one direction of a node's link. The zero value is a perfect one.
type Link struct {
	Delay time.Duration
	Loss  int // percent of the packets
	Kbit  int // per second, for all connections together
	MTU   int // larger packets are lost, and no ICMP message says so
}

// With returns l with the fields that are set in o.
func (l Link) With(o Link) Link {
	return Link{Delay: cmp.Or(o.Delay, l.Delay), Loss: cmp.Or(o.Loss, l.Loss), Kbit: cmp.Or(o.Kbit, l.Kbit), MTU: cmp.Or(o.MTU, l.MTU)}
}

// Fits reports whether a packet of this size is within the MTU.
func (l Link) Fits(bytes int) bool { return l.MTU == 0 || bytes <= l.MTU }

// Occupies is how long so many bytes keep the link busy.
func (l Link) Occupies(bytes int) time.Duration {
	if l.Kbit == 0 {
		return 0
	}
	return time.Duration(bytes) * 8 * time.Millisecond / time.Duration(l.Kbit)
}
