// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"log/slog"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft"
)

// TestRefused: what this program cannot read or does not accept changes nothing, and does not end it.
func TestRefused(t *testing.T) {
	f := FSM{Log: slog.New(slog.DiscardHandler), Changed: func(c Change) error { t.Log(c.Events); return nil }}
	if accepted, err := f.ApplyConf(1, 1, raft.ConfChange{}); !accepted || err != nil {
		t.Errorf("a member without a state, which a snapshot will bring: %v, %v", accepted, err)
	}
	first := cluster.State{
		Level: 1, Phase: cluster.PhasePromoted, Members: []cluster.Member{{Inc: 1, Name: "a", Voter: true}},
		Configs: []cluster.VoterConfig{{Index: 1, Voters: []cluster.Incarnation{1}}},
	}
	if err := f.Restore(2, first.Encode()); err != nil {
		t.Fatal(err)
	}
	was := f.State()
	if err := f.Apply(3, 1, []byte("{")); err != nil || f.State() != was {
		t.Errorf("an entry that is not a command: %v", err)
	}
	add := cluster.MemberChange{Kind: cluster.AddLearner, Member: cluster.Member{Inc: 2, Name: "b"}}
	for name, c := range map[string]raft.ConfChange{
		"no change of ours":        {Type: raft.AddLearner, ID: 2, Context: []byte("{")},
		"raft adds another member": {Type: raft.AddLearner, ID: 3, Context: add.Encode()},
		"no context":               {Type: raft.AddLearner, ID: 2},
	} {
		if accepted, err := f.ApplyConf(4, 1, c); accepted || err != nil || f.State() != was {
			t.Errorf("%s: %v, %v", name, accepted, err)
		}
	}
	if accepted, err := f.ApplyConf(5, 1, raft.ConfChange{Type: raft.AddLearner, ID: 2, Context: add.Encode()}); !accepted || err != nil || f.State().Member(2) == nil {
		t.Errorf("a new member: %v, %v", accepted, err)
	}
}

// TestStore: the store counts from its level on, and is part of a snapshot. An older program can read one from before that.
func TestStore(t *testing.T) {
	f := FSM{Program: cluster.Program{Level: cluster.Level}, Log: slog.New(slog.DiscardHandler), Changed: func(Change) error { return nil }}
	put := cluster.Command{Store: &cluster.StoreCommand{Key: "k", Value: "v"}}.Encode()
	for _, level := range []int{cluster.LevelStore - 1, cluster.LevelStore} {
		s := cluster.State{Level: level}
		if err := f.Restore(2, s.Encode()); err != nil {
			t.Fatal(err)
		}
		was := f.State()
		if err := f.Apply(3, 1, put); err != nil || f.State() != was || f.Applied() != 3 {
			t.Errorf("level %d: the state has changed, or %v; %d entries are applied", level, err, f.Applied())
		}
		e, err := f.Store.Get("k")
		_, plain := cluster.DecodeState(f.Snapshot())
		if there := level == cluster.LevelStore; (err == nil) != there || (plain != nil) != there {
			t.Errorf("level %d: the store has %+v, and the snapshot is %s", level, e, f.Snapshot())
		}
	}
	again := FSM{Program: f.Program, Log: f.Log, Changed: f.Changed}
	if err := again.Restore(3, f.Snapshot()); err != nil {
		t.Fatal(err)
	}
	if e, err := again.Store.Get("k"); err != nil || e.Value != "v" || e.Version != 3 {
		t.Errorf("from the snapshot: %+v, %v", e, err)
	}
}
