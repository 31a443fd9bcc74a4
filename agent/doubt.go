// SPDX-License-Identifier: Apache-2.0

package agent

import (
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
	closeStalls     = 5 * time.Second
)

// doubtState is why this node distrusts its own timeouts (PROTOCOL 5.10). It only delays decisions that guess at
// liveness. Leases, grants and reports never read it.
type doubtState struct {
	extra   time.Duration // added to timeouts, as of extraAt
	extraAt time.Duration
	repeats int        // stalls that have followed closely
	pauses  []interval // in order, without overlaps

	heardAt time.Duration // the last message from any peer
}

// interval is a time in which this node could observe nothing.
type interval struct{ from, to time.Duration }

// onStalled records that PID 1 did not run. Its peers often share the cause, and may stall next.
func (m *Machine) onStalled(length time.Duration) {
	d, began := &m.doubts, m.now-length
	if d.extra != 0 && began < d.extraAt+max(closeStalls, d.lasts()) {
		d.repeats++
	} else {
		d.extra, d.repeats = 0, 0
	}
	d.extra, d.extraAt = min(d.decayed(m.now)+doubtGain*length, maxDoubt), m.now
	m.excuse(began)
}

func (d *doubtState) lasts() time.Duration { return firstDoubtLasts << min(d.repeats, 3) }

func (d *doubtState) decayed(now time.Duration) time.Duration {
	return max(0, d.extra-(now-d.extraAt)/doubtDecay)
}

// excuse keeps the time from then until now from counting for timeouts.
func (m *Machine) excuse(from time.Duration) {
	list := m.doubts.pauses
	for len(list) > 0 && list[len(list)-1].to >= from {
		from, list = min(from, list[len(list)-1].from), list[:len(list)-1]
	}
	m.doubts.pauses = append(list[max(0, len(list)+1-maxPauses):], interval{from, m.now})
}

// doubt is how much longer than usual this node waits for others. It is zero on a quiet machine.
func (m *Machine) doubt() time.Duration {
	if m.now >= m.doubts.extraAt+m.doubts.lasts() {
		return 0
	}
	return m.doubts.decayed(m.now)
}

// watched is how much of the time since then this node was able to observe.
func (m *Machine) watched(since time.Duration) time.Duration {
	d := m.now - since
	for i := len(m.doubts.pauses) - 1; i >= 0 && m.doubts.pauses[i].to > since; i-- {
		d -= m.doubts.pauses[i].to - max(m.doubts.pauses[i].from, since)
	}
	return d
}

// overdue reports whether a timeout that began then is over, allowing for this node's own stalls.
func (m *Machine) overdue(since, limit time.Duration) bool { return m.watched(since) > limit+m.doubt() }

// deafFor is for how long a message from any peer has been overdue, if there are other voters.
func (m *Machine) deafFor() time.Duration {
	if m.doubts.heardAt == 0 || m.st == nil || !m.overdue(m.doubts.heardAt, cluster.StatusFresh) || len(m.st.Voters()) == 1 {
		return 0
	}
	return m.watched(m.doubts.heardAt) - cluster.StatusFresh - m.doubt()
}

// recordHeard records that a message has arrived. If nobody was heard before, the fault may have been this node's own,
// so that time counts like a stall.
func (m *Machine) recordHeard() {
	if d := m.deafFor(); d > 0 {
		m.onStalled(d)
	}
	m.doubts.heardAt = m.now
}

// primarySilence is for how long this voter blames the primary for not renewing its lease (PROTOCOL 5.1.a).
func (m *Machine) primarySilence() time.Duration {
	return max(0, m.watched(m.voter.grants.Last)-m.doubt()-m.deafFor())
}

// discountPauses takes this node's pauses out of the times for which Postgres has seemed to hang.
func (m *Machine) discountPauses(f *Facts) {
	for _, d := range []*time.Duration{&f.Stuck, &f.Mute, &f.Hung, &f.Shut} {
		*d = m.watched(m.now - *d)
	}
}
