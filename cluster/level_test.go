// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"strings"
	"testing"
	"time"
)

// TestNewCommandWaitsForItsLevel checks that a command that is listed in commandLevels has no effect before every
// member knows it, on old and new programs alike (PROTOCOL 2.5.a). The transcript testdata/apply/levels.txt shows how a
// level comes into force.
func TestNewCommandWaitsForItsLevel(t *testing.T) {
	commandLevels["pause"], commandLevels["add_learner"] = Level+1, Level+1
	defer func() { delete(commandLevels, "pause"); delete(commandLevels, "add_learner") }()
	pause := Command{Pause: &Pause{Paused: true}}
	add := MemberChange{Kind: AddLearner, Epoch: 2, Member: Member{Inc: 4, Name: "d", Program: program(Level + 1)}}
	s := baseState()
	for _, m := range s.Members {
		n, ev := Apply(s, 100, pause)
		c, _, ok := ApplyConf(s, 100, add)
		if n != s || c != s || ok {
			t.Fatalf("level %d is in force and a command of the next one counts: %v", s.Level, ev)
		}
		boot := Boot{Number: 2, ID: 9}
		s, _ = Apply(s, 101, Command{Register: &Register{Inc: m.Inc, Boot: boot, Boots: []Boot{m.Boot, boot}, Program: program(Level + 1)}})
	}
	n, _ := Apply(s, 102, pause)
	if _, _, ok := ApplyConf(s, 102, add); !n.Paused || !ok {
		t.Fatalf("level %d is in force and its commands do not count", s.Level)
	}
}

// TestLearnerStays: a member that is a learner by its own setting never becomes a voter. Before every program knows
// that, the leader does not add one, and no program keeps the field: an older leader would make the node a voter.
func TestLearnerStays(t *testing.T) {
	d := Member{Inc: 4, Name: "d", Learner: true, Program: program(LevelLearner)}
	for _, level := range []int{LevelLearner - 1, LevelLearner} {
		s := baseState()
		s.Level = level
		primary := &Status{Epoch: 2, Serving: true, Position: Position{2, 0x1000}, Senders: []Sender{{App: SyncName("d", 4, 2), State: "streaming", Flush: 0x1000}}}
		v := LeaderView{State: s, Self: 2, LeaderAge: time.Minute, Peers: []PeerView{
			{Inc: 1, Linked: true, Status: primary}, {Inc: 4, Linked: true, Status: &Status{Epoch: 2, Streaming: true}, Join: &d},
		}}
		if rule := Decide(MembershipTable(), &v).Rule; (rule == "M230") != (level == LevelLearner) {
			t.Errorf("level %d: the leader follows %s", level, rule)
		}
		n, _, _ := ApplyConf(s, 100, MemberChange{Kind: AddLearner, Epoch: 2, Member: d})
		if m := n.Member(4); m == nil || m.Learner != (level == LevelLearner) {
			t.Fatalf("level %d: added as %+v", level, m)
		}
		v.State = n
		if rule := Decide(MembershipTable(), &v).Rule; (rule == "M310") != (level < LevelLearner) {
			t.Errorf("level %d: it streams, and the leader follows %s", level, rule)
		}
		if _, _, ok := ApplyConf(n, 101, MemberChange{Kind: AddVoter, Epoch: 2, Member: d}); ok != (level < LevelLearner) {
			t.Errorf("level %d: made a voter: %v", level, ok)
		}
	}
}

// TestRequireLevel: after all others were updated together, the refusal names the member that has stayed away.
func TestRequireLevel(t *testing.T) {
	s := baseState()
	s.Level = LevelConfig
	for i := range s.Members {
		s.Members[i].Program = program(Level)
	}
	away := &s.Members[1]
	away.Program = program(LevelConfig)
	if err := s.RequireLevel(LevelConfig); err != nil {
		t.Errorf("a level in force: %v", err)
	}
	if err := s.RequireLevel(LevelDemote); err == nil || !strings.Contains(err.Error(), "start "+string(away.Name)+" with") {
		t.Errorf("a later level: %v", err)
	}
}

func TestCheckPeer(t *testing.T) {
	if err := program(LevelOldestPeer).CheckPeer("b"); err != nil {
		t.Errorf("the oldest peer: %v", err)
	}
	err := Program{Level: LevelOldestPeer - 1, Version: "0.3.0"}.CheckPeer("b")
	if want := "b runs version 0.3.0, which is too old for a rolling update: update all nodes together, or to 0.4.0 first"; err == nil || err.Error() != want {
		t.Errorf("an older one: %v", err)
	}
}
