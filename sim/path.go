// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"time"

	"github.com/pgquorum/pgquorum/tools/impair"
)

const (
	packetOverhead = 74 // IP, TCP and TLS
	packetPayload  = impair.FullPacket - packetOverhead
	minRTO         = 200 * time.Millisecond
)

// wire is one direction of a node's link. PID 1 and Postgres share it.
type wire struct {
	impair.Link
	freeAt  time.Duration // when it has sent all that waits
	carried int64         // bytes, while it was impaired
}

// netPath is what TCP makes of the two wires between a sender and a receiver.
type netPath struct {
	w     *World
	wires [2]*wire
}

func (t *network) path(from, to *node) netPath {
	return netPath{t.w, [2]*wire{&t.out[from.idx], &t.in[to.idx]}}
}

func (t *network) wire(n *node, d impair.Direction) *wire {
	if d == impair.Out {
		return &t.out[n.idx]
	}
	return &t.in[n.idx]
}

// impair adds to what is wrong with a node's link.
func (t *network) impair(n *node, dir impair.Direction, l impair.Link) {
	t.w.note(string(n.name), "link impaired (%s): %+v", dir, l)
	for _, d := range dir.Each() {
		x := t.wire(n, d)
		x.Link = x.With(l)
	}
}

func (p netPath) perfect() bool {
	return p.wires[0].Link == impair.Link{} && p.wires[1].Link == impair.Link{}
}

// passes reports whether a message of this size ever arrives. One that does not holds up the rest of its connection.
func (p netPath) passes(bytes int) bool {
	packet := min(bytes, packetPayload) + packetOverhead
	return p.wires[0].Fits(packet) && p.wires[1].Fits(packet)
}

// carry sends a message, and returns how much later it arrives than on a perfect path. TCP shares a full link fairly, so
// only bulk waits for the whole backlog.
func (p netPath) carry(bytes int, bulk bool) (late time.Duration) {
	packets := 1 + bytes/packetPayload
	for _, x := range p.wires {
		backlog, own := max(0, x.freeAt-p.w.now), x.Occupies(bytes+packets*packetOverhead)
		x.freeAt = p.w.now + min(backlog+own, maxDelay)
		x.carried += int64(bytes)
		if !bulk {
			backlog = min(backlog, impair.MaxQueue)
		}
		late += backlog + own + x.Delay + p.retransmit(x, packets)
	}
	return min(late, maxDelay)
}

// retransmit returns how long the unluckiest of some packets is sent again.
func (p netPath) retransmit(x *wire, packets int) (longest time.Duration) {
	if x.Loss == 0 {
		return 0
	}
	for range packets {
		var waited time.Duration
		for rto := minRTO + x.Delay; waited < maxDelay && p.w.rng.IntN(100) < x.Loss; rto *= 2 {
			waited += rto
		}
		longest = max(longest, waited)
	}
	return longest
}
