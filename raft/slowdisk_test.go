// SPDX-License-Identifier: Apache-2.0

package raft

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// slowStore takes its time for each fsync.
type slowStore struct {
	*MemStore
	fsync time.Duration
}

func (s slowStore) Save(hs *raftpb.HardState, entries []*raftpb.Entry, snap *raftpb.Snapshot, mustSync bool) error {
	if mustSync {
		time.Sleep(s.fsync)
	}
	return s.MemStore.Save(hs, entries, snap, mustSync)
}

// network loses only what is for a node that is not in it.
type network map[uint64]*Node

func (n network) Send(to uint64, m *raftpb.Message) bool { return n[to] != nil && n[to].Step(m) }

// TestSlowVoter shows a limit in its second case (docs/limits.md). One of three voters is dead. The slow
// one's vote arrives after the candidate has timed out. The slow one never campaigns itself, because each vote that it
// grants resets its own timeout.
func TestSlowVoter(t *testing.T) {
	for _, c := range []struct {
		fsync, timeout time.Duration
		elects         bool
	}{
		{400 * time.Millisecond, 500 * time.Millisecond, true},
		{1200 * time.Millisecond, 500 * time.Millisecond, false}, // raft draws up to twice the timeout
		{1200 * time.Millisecond, 1500 * time.Millisecond, true}, // as docs/limits.md#sizing advises
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := elects(t, c.fsync, c.timeout); got != c.elects {
				t.Errorf("fsyncs of %s, a timeout of %s: a leader within a minute: %t", c.fsync, c.timeout, got)
			}
		})
	}
}

// elects lets a voter with a fast disk campaign, which needs the vote of a slow one.
func elects(t *testing.T, fsync, timeout time.Duration) bool {
	var led atomic.Bool
	nodes := network{}
	for id, takes := range map[uint64]time.Duration{1: 0, 2: fsync} {
		s, err := NewMemStore([]uint64{1, 2, 3}, nil)
		if err != nil {
			t.Fatal(err)
		}
		n, err := Start(NodeOptions{
			Core:   Options{ID: id, Store: slowStore{s, takes}, FSM: &listFSM{}, Logger: discardLogger(), ElectionTicks: int(timeout / defaultTick)},
			Sender: nodes, OnRole: func(r RoleChanged) { led.CompareAndSwap(false, r.Self == Leader) },
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = n.Close() })
		nodes[id] = n
	}
	if err := nodes[1].Campaign(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Minute)
	return led.Load()
}
