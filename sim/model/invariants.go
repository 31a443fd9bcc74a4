// SPDX-License-Identifier: Apache-2.0

package model

import "github.com/pgquorum/pgquorum/cluster"

// violation is an invariant of PROTOCOL 13 that has been broken; zero: none.
type violation uint8

const (
	brokenI1     violation = iota + 1 // an acknowledged commit is missing
	brokenI2                          // two leases, or two primaries that serve
	brokenI3                          // a timeline belongs to two epochs, or numbers went back
	brokenI4                          // an Elect without majority, coverage or the end of the lease
	brokenI5                          // a client read what a later primary lacks
	brokenI11                         // an acknowledgement beyond the report
	brokenI12                         // a node follows an upstream whose history does not contain its WAL
	brokenI13                         // a report claims more than the node has
	brokenI14                         // a change began before the last one was finished
	brokenSwitch                      // the winner is not at the position at which it was elected
	brokenLease                       // clients read or commit outside a lease
	brokenGate                        // a client has a session on a server that has not admitted it
	brokenPair                        // a node leaves the durability set although it does not stop alone, or joins it although it stops
	violations
)

func (v violation) String() string {
	return [...]string{
		"", "I1: an acknowledged commit is not in the WAL of a later primary",
		"I2: two nodes hold a lease, or two primaries serve clients",
		"I3: a timeline belongs to two epochs, or a number went back",
		"I4: elected without a majority, coverage or the end of the old lease",
		"I5: a client has read what a later primary lacks",
		"I11: after its report an acknowledgement of a node was used beyond what it reported",
		"I12: an upstream was set although the node's WAL is no prefix of the upstream's",
		"I13: a report claims what is not held, or less than the floor",
		"I14: a step of membership before the barrier of the one before",
		"5.6.c: the winner's WAL is not the one that was elected",
		"4.5.a: a primary serves clients without a lease",
		"16.28: a client can read or commit on a server that has not admitted clients",
		"3.4.a: the durability set loses a node that does not stop alone, or gains one that stops",
	}[v]
}

func (m *Model) fail(s *state, v violation) {
	if s.bad == 0 && m.want.has(id(v)) {
		s.bad = v
	}
}

// recordObserved records that a client knows the first n records of primary i, because they were acknowledged or because it has read
// them. Every later primary must have them.
func (m *Model) recordObserved(s *state, i int, n uint8, acked bool) {
	w := &s.nodes[i]
	why := brokenI5
	if acked {
		why = brokenI1
	}
	if !samePrefix(&w.wal, &s.observed, min(n, s.observedN)) {
		m.fail(s, why)
		return
	}
	if n > s.observedN {
		copy(s.observed[:n], w.wal[:n])
		s.observedN = n
	}
	if acked {
		s.ackN = max(s.ackN, n)
	}
	// If there is a newer epoch already, it was elected without these records.
	if m.view(s, i).epoch < m.newest(s).epoch && (n > s.electedN || !samePrefix(&w.wal, &s.electedWAL, n)) {
		m.fail(s, why)
	}
}

// checkNothingLost checks that the WAL of the elected primary contains everything that clients know.
func (m *Model) checkNothingLost(s *state) {
	if s.electedN < s.ackN || !samePrefix(&s.electedWAL, &s.observed, s.ackN) {
		m.fail(s, brokenI1)
	}
	if s.electedN < s.observedN || !samePrefix(&s.electedWAL, &s.observed, s.observedN) {
		m.fail(s, brokenI5)
	}
}

// checkVotes checks that who contains a majority of every configuration of voters that counts.
func (m *Model) checkVotes(s *state, old *cachedState, who set) {
	for _, c := range old.state.Configs {
		if v := setOf(c.Voters); 2*(v&who).count() <= v.count() {
			m.fail(s, brokenI4)
		}
	}
}

// checkElect checks I4 and I13 for an election. It counts by itself and uses none of the product's arithmetic.
func (m *Model) checkElect(s *state, old *cachedState, mask int, o outcome) {
	var who, known set
	alone := false
	for i := range m.Nodes {
		n := &s.nodes[i]
		if mask&(1<<i) == 0 {
			continue
		}
		who |= s.id(i).set()
		if n.repFlags&repKnown == 0 {
			continue
		}
		known |= s.id(i).set()
		alone = alone || s.id(i).inc() == old.state.Primary() // the old primary's report suffices (5.3.b); I1 checks that
		if n.repN > n.n || (n.repN > 0 && n.wal[n.repN-1].timeline() != n.repTL) {
			m.fail(s, brokenI13)
		}
		if n.floor().Compare(n.position()) > 0 {
			m.fail(s, brokenI13)
		}
		if n.promise < old.election && !m.mut.forgetsPromise() {
			m.fail(s, brokenI13)
		}
	}
	m.checkVotes(s, old, who)
	ds := []cluster.Durability{old.state.D}
	if old.state.Pending != nil {
		ds = append(ds, *old.state.Pending)
	}
	for _, d := range ds {
		// The members of Set that did not report are too few to have acknowledged a commit by themselves.
		if missing := (setOf(d.Set) &^ known).count(); missing > d.K && !alone {
			m.fail(s, brokenI4)
		}
	}
	for p := range m.Nodes {
		n := &s.nodes[p]
		if n.pg == pgReadWrite && m.view(s, p).epoch == old.epoch && m.leased(s, p) {
			m.fail(s, brokenI2)
		}
	}
}

// afterAction runs after every action. It records what clients may know now, checks the invariants, and normalises the
// state, so that equal states have equal bytes.
func (m *Model) afterAction(was, s *state) {
	holders, serving := 0, 0
	for i := range m.Nodes {
		n := &s.nodes[i]
		if n.promise < was.nodes[i].promise && n.gen == was.nodes[i].gen && !m.mut.forgetsPromise() && s.left.rollbacks == was.left.rollbacks {
			m.fail(s, brokenI3)
		}
		if n.up == 0 {
			continue
		}
		m.checkSpare(s, i)
		if n.grants|n.oldGrants != 0 && m.leased(s, i) {
			holders++
		}
		if n.pg == pgReadWrite && n.gate == 1 && n.suspended == 0 {
			serving++
			if !m.leased(s, i) {
				m.fail(s, brokenLease)
			}
			if x := n.acknowledged(m, s, i); x > 0 {
				m.recordObserved(s, i, x, true)
			}
			m.checkReported(s, i)
		}
	}
	if holders > 1 || serving > 1 {
		m.fail(s, brokenI2)
	}
	m.checkHead(was, s)
	m.normalise(s)
}

// checkHead checks what the last entry changed.
func (m *Model) checkHead(was, s *state) {
	h := m.newest(s)
	if o := m.newest(was); h != o {
		if h.epoch < o.epoch || h.state.HighestTL < o.state.HighestTL || (h.epoch > o.epoch && h.timeline <= o.timeline) {
			m.fail(s, brokenI3)
		}
		if (h.pending && len(h.state.Configs) > 1) || len(h.state.Configs) > 2 {
			m.fail(s, brokenI14)
		}
	}
}

// checkReported checks I11: no acknowledgement counts that goes beyond what its node has reported for a later election.
func (m *Model) checkReported(s *state, p int) {
	n := &s.nodes[p]
	for f := range m.Nodes {
		if o := &s.nodes[f]; o.repE > m.view(s, p).epoch && n.list.has(s.id(f)) && n.ack[f] > o.repN && o.repFlags&repKnown != 0 {
			m.fail(s, brokenI11)
		}
	}
}
