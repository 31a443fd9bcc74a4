// SPDX-License-Identifier: Apache-2.0

package agent

// `pgquorum explain` shows where the time of an outage went. For that, every node notes after each event what keeps it
// from serving: a task, or a wait. The node that becomes the primary puts its totals into the history when it admits
// clients. No decision depends on the totals, and this timeline has nothing to do with those of Postgres.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// What a future primary waits for between its tasks. With the kinds of those, they are the names of the history's
// timings.
const (
	waitPromise   = "storing_the_promise"
	waitElection  = "waiting_for_the_election"
	waitCandidate = "waiting_for_another_candidate"
	waitLease     = "waiting_for_the_lease"
	waitPromoted  = "recording_the_promotion"
	waitStandby   = "waiting_for_a_standby"
	waitOther     = "waiting"
)

// timeline divides the time in which no primary serves into steps, without gaps.
type timeline struct {
	steps []timedStep   // one for each name, in the order of their first beginning
	doing string        // the name of the present step; empty: a primary serves
	at    time.Duration // up to when the time has been added to steps
}

type timedStep struct {
	name string
	took time.Duration
}

// advance adds the time up to now to the present step, and begins next. An empty one ends the outage, and drops all
// steps.
func (t *timeline) advance(now time.Duration, next string) {
	i := slices.IndexFunc(t.steps, func(s timedStep) bool { return s.name == t.doing })
	switch {
	case next == "":
		t.steps = nil
	case i >= 0:
		t.steps[i].took += now - t.at
	case t.doing != "":
		t.steps = append(t.steps, timedStep{t.doing, now - t.at})
	}
	t.doing, t.at = next, now
}

// timings brings the steps up to now, and lists them. They are rounded so that their sum is exact.
func (t *timeline) timings(now time.Duration) (list []cluster.NamedDuration) {
	t.advance(now, t.doing)
	var begin time.Duration
	for _, s := range t.steps {
		end := begin + s.took
		list = append(list, cluster.NamedDuration{Name: s.name, MS: end.Milliseconds() - begin.Milliseconds()})
		begin = end
	}
	return list
}

// outageStep names what keeps this node from serving as the primary, or returns "" if there is no outage.
func (m *Machine) outageStep() string {
	switch {
	case m.st == nil, m.isPrimary() && m.node.serving:
		return ""
	case !m.electing() && !m.isPrimary():
		if m.timeline.doing == "" || m.otherServes() {
			return ""
		}
		return waitCandidate // if that one fails, this node may win the next election of the same outage
	case m.tasks.foreground != nil:
		return string(m.tasks.foreground.Kind)
	// Before it takes part in an election, a node stores its promise to help the old primary no more.
	case m.electing() && m.promise.durable < m.st.Election.Epoch:
		return waitPromise
	case m.electing():
		return waitElection

	// This node has been elected.
	case !m.leaseValid():
		return waitLease
	// The gate is the rules in pg_hba.conf that keep clients out until standbys have flushed the new primary's WAL.
	case m.node.gate == gateClosing:
		return string(TaskCloseGate)
	case m.st.Phase == cluster.PhasePromoting && m.node.promotedHere:
		return waitPromoted
	case m.pg.ReadWrite && !m.flushQuorum():
		return waitStandby
	}
	return waitOther
}
