// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// newLeaderWithoutPrimary is the standby b as the raft leader. It has not heard the primary serve.
func newLeaderWithoutPrimary(t *testing.T, st *cluster.State) *harness {
	t.Helper()
	l := newHarness(t, 2, st, nil)
	l.step(RaftChanged{Term: 2, Leader: 2})
	return l
}

// TestFailoverTarget: a failover to a node that could not win is refused before it opens an election.
func TestFailoverTarget(t *testing.T) {
	withoutC := healthyState()
	withoutC.D.Set = []cluster.Incarnation{1, 2}
	for _, c := range []struct {
		target   cluster.NodeName
		state    *cluster.State
		unlinked bool
		want     string
	}{
		{"x", healthyState(), false, "x cannot take over: not a member of this cluster"},
		{"c", withoutC, false, "c cannot take over: not in the set of synchronous nodes"},
		{"c", healthyState(), true, "c cannot take over: not reachable"},
		{"c", healthyState(), false, ""},
		{"b", healthyState(), true, ""},
	} {
		l := newLeaderWithoutPrimary(t, c.state)
		if c.unlinked {
			l.step(LinkDown{Inc: 3, Boot: bootOf(3), Out: true})
		}
		if got, _, _ := strings.Cut(l.request(cluster.OpFailover, c.target), ";"); got != c.want {
			t.Errorf("to %s: answered %q, want %q", c.target, got, c.want)
		}
		begins := l.proposed(func(c cluster.Command) bool { return c.BeginElection != nil }) != nil
		if begins != (c.want == "") {
			t.Errorf("to %s, with the answer %q: an election begins: %t", c.target, c.want, begins)
		}
	}
}

// TestSecondFailover: a failover waits for an earlier request, except for an upgrade whose election is open.
func TestSecondFailover(t *testing.T) {
	const busy, replaced = "a change of primary is in progress", "an operator has requested a failover meanwhile"
	for _, c := range []struct {
		earlier  handoverKind
		op       cluster.Op
		electing bool
		want     string
	}{
		{handoverByElection, cluster.OpFailover, false, busy},
		{handoverByElection, cluster.OpFailover, true, busy},
		{handoverForUpgrade, cluster.OpUpgrade, false, busy},
		{handoverForUpgrade, cluster.OpUpgrade, true, replaced},
		{handoverForRestore, cluster.OpRestore, true, replaced},
	} {
		l := newLeaderWithoutPrimary(t, healthyState())
		l.m.handover.awaitElection(l.m, handoverOrder{kind: c.earlier, request: &cluster.Request{ID: 9, Op: c.op}, from: 2})
		if c.electing {
			l.beginElection(cluster.CauseOperator)
		}
		if got := l.request(cluster.OpFailover, ""); !strings.HasPrefix(got, c.want) {
			t.Errorf("after %s, electing %t: answered %q, want %q", c.op, c.electing, got, c.want)
		}
	}
}

// TestFailoverWithoutLeader: without a raft leader there is nobody to forward the request to.
func TestFailoverWithoutLeader(t *testing.T) {
	l := newStandby(t)
	l.step(RaftChanged{Term: 2})
	if got := l.request(cluster.OpFailover, ""); !strings.Contains(got, "majority") {
		t.Errorf("answered %q", got)
	}
}
