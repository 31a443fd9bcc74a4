// SPDX-License-Identifier: Apache-2.0

package agent

// A timeout is meant to show that another node has failed. But it also expires if this node was frozen, got no CPU or
// was cut off, and acting on it would then replace a healthy primary. So a node keeps track of its own stalls, and
// allows for them in two ways (PROTOCOL 5.10):
//
//   - The time of a stall does not count for timeouts: see watched.
//   - For a while afterwards its timeouts are longer, because its peers often share the cause: see doubt.
//
// This only delays decisions that guess at liveness. Leases, grants and the reports for an election never read it.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// StallThreshold is the shortest time between two steps that the machine is told of, as Stalled. At a slower beat it is
// longer by the difference.
const StallThreshold = 4 * Beat

const (
	maxDoubt   = 8 * time.Second
	doubtGain  = 2  // a stall adds this many times its length
	doubtDecay = 8  // a second of doubt is gone after this many seconds
	maxPauses  = 64 // older ones count as time that has passed, so every timeout ends

	// Doubt ends when no stall has followed for a while. After a single one that is soon: a thawed node needs only the
	// time to link again, and must not delay the next failover. Each stall that follows closely doubles it.
	firstDoubtLasts = 3 * time.Second
	closeStalls     = 5 * time.Second // a stall follows closely if it begins within this time, or while doubt lasts
)

// doubtState is why this node distrusts its own timeouts.
type doubtState struct {
	extra   time.Duration // the doubt at extraAt, from which it decays; zero: there has been no stall
	extraAt time.Duration // when the last stall ended
	repeats int           // how many stalls in a row have closely followed the one before
	pauses  []interval    // the times that do not count for timeouts: in order, without overlaps, at most maxPauses

	heardAt time.Duration // when the last message from any peer came; zero: none has
}

// interval is a time in which this node could observe nothing.
type interval struct{ from, to time.Duration }

// onStalled records that PID 1 did not run, or heard nobody, for this long until now.
func (m *Machine) onStalled(length time.Duration) {
	d := &m.doubts
	began := m.now - length
	followsClosely := d.extra != 0 && began < d.extraAt+max(closeStalls, d.lasts())
	if followsClosely {
		d.repeats++
	} else {
		d.extra, d.repeats = 0, 0
	}
	d.extra = min(d.decayed(m.now)+doubtGain*length, maxDoubt)
	d.extraAt = m.now
	m.excuse(began)
}

// lasts is how long after the last stall all doubt ends.
func (d *doubtState) lasts() time.Duration { return firstDoubtLasts << min(d.repeats, 3) }

// decayed is what is left of the doubt that the last stall has caused.
func (d *doubtState) decayed(now time.Duration) time.Duration {
	return max(0, d.extra-(now-d.extraAt)/doubtDecay)
}

// excuse keeps the time from then until now from counting for timeouts.
func (m *Machine) excuse(from time.Duration) {
	pauses := m.doubts.pauses
	for len(pauses) > 0 { // the new pause takes in those that it overlaps
		last := pauses[len(pauses)-1]
		if last.to < from {
			break
		}
		from = min(from, last.from)
		pauses = pauses[:len(pauses)-1]
	}
	tooMany := max(0, len(pauses)+1-maxPauses)
	m.doubts.pauses = append(pauses[tooMany:], interval{from, m.now})
}

// doubt is how much longer than usual this node waits for others. It is zero on a quiet machine.
func (m *Machine) doubt() time.Duration {
	if m.now >= m.doubts.extraAt+m.doubts.lasts() {
		return 0
	}
	return m.doubts.decayed(m.now)
}

// watched is how much of the time since then this node was able to observe: all of it, less its pauses.
func (m *Machine) watched(since time.Duration) time.Duration {
	d := m.now - since
	for _, pause := range slices.Backward(m.doubts.pauses) {
		if pause.to <= since {
			break
		}
		d -= pause.to - max(pause.from, since)
	}
	return d
}

// overdue reports whether a timeout that began then is over, allowing for this node's own stalls.
func (m *Machine) overdue(since, limit time.Duration) bool { return m.watched(since) > limit+m.doubt() }

// deafFor is for how long a message from any peer has been overdue. It is zero before the first message, and if there
// is no other voter that would have to send one.
func (m *Machine) deafFor() time.Duration {
	heardAt := m.doubts.heardAt
	if heardAt == 0 || m.st == nil {
		return 0
	}
	if !m.overdue(heardAt, cluster.StatusFresh) || len(m.st.Voters()) == 1 {
		return 0
	}
	return m.watched(heardAt) - cluster.StatusFresh - m.doubt()
}

// recordHeard records that a message has arrived. If nobody was heard before, the fault may have been this node's own,
// so that time counts like a stall.
func (m *Machine) recordHeard() {
	if d := m.deafFor(); d > 0 {
		m.onStalled(d)
	}
	m.doubts.heardAt = m.now
}

// silenceSince is for how long this node blames a peer that has been silent since then. Time for which this node may be
// to blame is left out.
func (m *Machine) silenceSince(then time.Duration) time.Duration {
	return max(0, m.watched(then)-m.doubt()-m.deafFor())
}

// primarySilence is for how long this voter blames the primary for not renewing its lease. An election begins when that
// reaches the lease's length on a majority (PROTOCOL 5.1.a).
func (m *Machine) primarySilence() time.Duration { return m.silenceSince(m.voter.grants.Last) }

// discountPauses takes this node's pauses out of the times for which Postgres has seemed to hang.
func (m *Machine) discountPauses(f *Facts) {
	for _, d := range []*time.Duration{&f.Stuck, &f.Mute, &f.Hung, &f.Shut} {
		*d = m.watched(m.now - *d)
	}
}
