// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func isMemberChange(c cluster.Command) bool { return c.OrderName != nil }

// TestMemberChangeRefused: an operator learns at once why a node cannot be added or removed, and what to do first
// (PROTOCOL 9.13).
func TestMemberChangeRefused(t *testing.T) {
	for _, c := range []struct {
		name   string
		op     cluster.Op
		target cluster.NodeName
		change func(*cluster.State)
		away   cluster.Incarnation
		want   string
	}{
		{"primary", cluster.OpRemove, "a", nil, 0, "pgquorum switchover"},
		{"only copy", cluster.OpRemove, "a", func(s *cluster.State) {
			s.D = cluster.Durability{Set: []cluster.Incarnation{1}, Mode: cluster.ModeQuorum}
		}, 0, "only copy"},
		{"no majority without it", cluster.OpRemove, "c", nil, 2, "1 of the 2 remaining voters are reachable, and 2 are needed"},
		{"unknown", cluster.OpRemove, "x", nil, 0, "not a member"},
		{"removed already", cluster.OpRemove, "x", func(s *cluster.State) { s.Names = []cluster.NameRequest{{Name: "x", Out: true}} }, 0, "not a member"},
		{"member already", cluster.OpAdd, "b", nil, 0, "a member already"},
		{"no name", cluster.OpAdd, "B.local", nil, 0, "lower-case"},
		{"full", cluster.OpAdd, "x", func(s *cluster.State) {
			for i := range cluster.MaxNodes - 3 {
				s.Members = append(s.Members, cluster.Member{Inc: cluster.Incarnation(10 + i), Name: cluster.NodeName('m' + byte(i)), Program: program})
			}
		}, 0, "9 nodes"},
		{"full when those have joined that were added", cluster.OpAdd, "x", func(s *cluster.State) {
			for i := range cluster.MaxNodes - 3 {
				s.Names = append(s.Names, cluster.NameRequest{Name: cluster.NodeName('m' + byte(i))})
			}
		}, 0, "9 nodes"},
		{"update", cluster.OpAdd, "x", func(s *cluster.State) { s.Level = cluster.LevelNames - 1 }, 0, msgUpdateFirst},
	} {
		l := newStreamingNode(t, 3, c.change)
		if c.away != 0 {
			l.step(LinkDown{Inc: c.away, Boot: bootOf(c.away), Out: true})
			l.step(LinkDown{Inc: c.away, Boot: bootOf(c.away)})
		}
		if got := l.request(c.op, c.target); !strings.Contains(got, c.want) || !strings.HasSuffix(got, "nothing was done") || l.proposed(isMemberChange) != nil {
			t.Errorf("%s: %q, want %q; proposed %+v", c.name, got, c.want, l.proposed(isMemberChange))
		}
	}
}

// TestRemoveAnswersAtTheEnd: the request is proposed once to each leader, and answered when the node has left.
func TestRemoveAnswersAtTheEnd(t *testing.T) {
	l := newStreamingNode(t, 2, nil)
	if got := l.request(cluster.OpRemove, "c"); got != "" {
		t.Fatal(got)
	}
	c := l.proposed(isMemberChange)
	if c == nil || *c.OrderName != (cluster.NameRequest{Name: "c", Out: true}) {
		t.Fatalf("proposed %+v", c)
	}
	l.all = nil
	l.now += time.Second
	if l.step(Tick{}); l.proposed(isMemberChange) != nil {
		t.Error("proposed again to the same leader")
	}
	if l.step(RaftChanged{Term: 2, Leader: 1}); l.proposed(isMemberChange) == nil {
		t.Error("not proposed to the next leader")
	}
	l.apply(*c)
	if a := l.answers(); len(a) != 0 {
		t.Fatalf("answered before it is gone: %+v", a)
	}
	d := l.st.D.Without(3)
	l.apply(cluster.Command{ChangeD: &cluster.ChangeD{Epoch: 2, D: d}})
	l.apply(cluster.Command{SettleD: &cluster.SettleD{Epoch: 2, From: 1, X: d}})
	st, _, ok := cluster.ApplyConf(l.st, 200, cluster.MemberChange{Kind: cluster.Remove, Member: *l.st.Member(3), Epoch: 2})
	if l.st, l.idx = st, 200; !ok {
		t.Fatal("refused")
	}
	if l.step(Applied{Index: 200, State: st}); len(l.answers()) != 0 {
		t.Fatalf("answered before the voters are confirmed: %+v", l.answers())
	}
	l.apply(cluster.Command{ConfirmVoters: &cluster.ConfirmVoters{Epoch: 2, From: 1, Config: 200}})
	if a := l.answers(); len(a) != 1 || !a[0].OK || !strings.Contains(a[0].Msg, "pgquorum member add c") {
		t.Fatalf("answers %+v", a)
	}
	if got := l.request(cluster.OpAdd, "c"); got != "" {
		t.Fatal(got)
	}
	l.apply(*l.proposed(isMemberChange))
	if a := l.answers(); len(a) != 1 || !a[0].OK || !strings.Contains(a[0].Msg, "PGQUORUM_PEERS=a,b,c") {
		t.Fatalf("answers %+v", a)
	}
}

// TestRemoveThatWaits: an operator sees the progress of a removal that is blocked.
func TestRemoveThatWaits(t *testing.T) {
	l := newStreamingNode(t, 2, nil)
	l.request(cluster.OpRemove, "c")
	l.apply(*l.proposed(isMemberChange))
	l.step(LinkDown{Inc: 1, Boot: bootOf(1), Out: true})
	l.now += removeTimeout
	l.receiveStatuses()
	if a := l.answers(); len(a) != 1 || a[0].OK || !strings.Contains(a[0].Msg, "c is not removed yet, and will be: 1 of the 2 remaining voters") {
		t.Fatalf("answers %+v", a)
	}

	l = newStreamingNode(t, 2, nil)
	l.request(cluster.OpRemove, "c")
	l.step(RaftChanged{Term: 2})
	l.now += requestTimeout
	l.receiveStatuses()
	if a := l.answers(); len(a) != 1 || a[0].OK || !strings.Contains(a[0].Msg, "no majority") {
		t.Fatalf("answers %+v", a)
	}
}

// TestRemovedNodeStops: a node that was removed learns that from the others, regardless of its own state. It stops
// Postgres, and reports how to rejoin.
func TestRemovedNodeStops(t *testing.T) {
	l := newStreamingNode(t, 3, nil)
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	l.finishTask(TaskStartStandby, Result{})
	l.step(Removed{Why: "removed; pgquorum member add c"})
	if l.latestTask(TaskStop) == nil {
		t.Errorf("rule %s: postgres keeps running", l.m.decision.rule)
	}
	v := l.m.View()
	if troubleOf(l.m.Status()) != "removed; pgquorum member add c" || v.Removed == "" || v.QuorumAdvice() != "" {
		t.Errorf("it reports %q, %q, %q", troubleOf(l.m.Status()), v.Removed, v.QuorumAdvice())
	}
	for _, p := range []cluster.Incarnation{1, 2} {
		l.step(LinkDown{Inc: p, Boot: bootOf(p), Out: true})
	}
	l.finishTask(TaskStop, Result{Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	l.now += requestTimeout
	if got := l.request(cluster.OpRecover, ""); !strings.HasPrefix(got, v.Removed) {
		t.Errorf("it would continue alone: %q", got)
	}
}
