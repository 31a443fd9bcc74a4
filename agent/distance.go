// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	pingInterval = time.Second

	// From here on, the five round trips that PROTOCOL 5.5.j saves take longer than the promotion that it waits for.
	distantRoundTrip = 15 * time.Millisecond

	// A WAL receiver needs up to 14 round trips before it streams a new timeline, and polls may see no stream in between.
	receiverRoundTrips = 16

	// socketWAL fits into a socket's buffer. A WAL sender with more to send can hold up the shutdown checkpoint.
	socketWAL = 32 << 10
)

// distance is the time of a round trip to a peer (PROTOCOL 5.14). It stays zero for a program that answers no ping.
type distance struct {
	pingedAt time.Duration
	samples  [3]time.Duration // the latest first
}

// roundTrip is the least of the samples, because a busy machine only adds to them.
func (d *distance) roundTrip() time.Duration { return slices.Min(d.samples[:]) }

func (d *distance) distant() bool { return d.roundTrip() >= distantRoundTrip }

func (d *distance) recordRoundTrip(took time.Duration) {
	copy(d.samples[1:], d.samples[:])
	d.samples[0] = max(took, 0)
}

// ping measures the distance again if that is due. An unused node keeps its samples, and saves the packets.
func (p *peer) ping(m *Machine) {
	if !m.unused() && m.dueSince(&p.pingedAt, pingInterval) {
		m.send(p.inc, cluster.Envelope{Ping: int64(m.now)})
	}
}

// streamsThroughShutdown reports whether a standby that is no switchover's target is to get the shutdown record too
// (PROTOCOL 10.1.d). With that it can begin with the new timeline, instead of streaming the last segment twice.
func (p *peer) streamsThroughShutdown(m *Machine) bool {
	mb := m.st.Member(p.inc)
	if mb == nil || !p.distant() || !m.present(p) {
		return false
	}
	has, streams := m.walSenderOf(mb)
	return streams && has.Flush+socketWAL >= m.pg.Position.LSN
}
