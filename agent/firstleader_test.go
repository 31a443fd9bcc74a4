// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestFirstCampaign: voters that have just started elect a raft leader in turns, without raft's timeout (PROTOCOL 10.4.a).
func TestFirstCampaign(t *testing.T) {
	const never = time.Duration(-1)
	for name, c := range map[string]struct {
		self, peer  cluster.Incarnation
		peerGranted bool
		meanwhile   Event
		after       time.Duration
	}{
		"the lowest id goes first":     {self: 2, peer: 3, meanwhile: Tick{}},
		"the next one has its turn":    {self: 3, peer: 2, meanwhile: Tick{}, after: campaignSpacing},
		"not while the first is voted": {self: 3, peer: 2, meanwhile: RaftChanged{Term: 2}, after: never},
		"not after the first has won":  {self: 3, peer: 2, meanwhile: RaftChanged{Term: 1, Leader: 2}, after: never},
		"not in a cluster that runs":   {self: 2, peer: 3, peerGranted: true, meanwhile: Tick{}, after: never},
	} {
		l := &harness{t: t, now: time.Second, st: healthyState()}
		l.m = New(Options{Self: c.self, Program: program, Boot: bootOf(c.self), Start: l.now})
		l.step(Applied{Index: 100, State: l.st})
		l.step(RaftChanged{Term: 1})
		l.step(LinkUp{Inc: c.peer, Boot: bootOf(c.peer), Out: true})
		var campaigns, want []time.Duration
		began := l.now + time.Millisecond
		l.receive(c.peer, cluster.Envelope{Status: &cluster.Status{NoGrantYet: !c.peerGranted}})
		for range 4 * campaignSpacing / time.Millisecond {
			if slices.Contains(l.out, Action(ForgetLeader{Campaign: true})) {
				campaigns = append(campaigns, l.now-began)
			}
			l.step(c.meanwhile)
		}
		if c.after != never {
			want = append(want, c.after)
		}
		if !slices.Equal(campaigns, want) {
			t.Errorf("%s: campaigns after %v, want %v", name, campaigns, want)
		}
	}
}
