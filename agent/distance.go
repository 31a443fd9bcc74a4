// SPDX-License-Identifier: Apache-2.0

package agent

// Between data centres, a change of primary spends most of its time on round trips. Some of them can be saved, at a cost
// that does not pay on a LAN. So each node pings its peers, and treats the distant ones differently (PROTOCOL 5.14).
// Safety never depends on these measurements.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	pingInterval = time.Second

	// A standby that waits for the promotion before it attaches gets the history files with the answer, which saves five
	// round trips (PROTOCOL 5.5.j). From this distance on, those take longer than the promotion.
	distantRoundTrip = 15 * time.Millisecond

	// A WAL receiver needs up to 14 round trips before it streams a new timeline, and polls may see no stream in between.
	receiverRoundTrips = 16

	// socketWAL fits into a socket's buffer. A WAL sender with more to send can hold up the shutdown checkpoint.
	socketWAL = 32 << 10
)

// distance is the time of a round trip to a peer. It stays zero for a program that answers no ping.
type distance struct {
	pingedAt time.Duration    // zero: never
	samples  [3]time.Duration // the last round trips, the latest first; zero: not measured yet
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
	// Unused means that the cluster has long been calm, and that nothing happens in Postgres.
	if m.unused() {
		return
	}
	if m.tryRepeatSince(&p.pingedAt, pingInterval) {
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
	sender, streams := m.walSenderOf(mb)
	restFitsInSocket := sender.Flush+socketWAL >= m.pg.Position.LSN
	return streams && restFitsInSocket
}
