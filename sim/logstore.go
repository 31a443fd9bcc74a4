// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"

	etcdraft "go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/pgquorum/pgquorum/raft"
)

// simStore is a log store that loses an unsynced commit index in a crash, and of its last write perhaps a part.
type simStore struct {
	*raft.MemStore
	disk    *disk
	durable *raftpb.HardState
	last    pendingWrite
	synced  bool // the last write had to be on disk
}

// pendingWrite is the newest write of the log, until it is on disk.
type pendingWrite struct {
	ents  []*raftpb.Entry
	over  []*raftpb.Entry   // what the write replaced
	state *raftpb.HardState // what was synced before
	wrote *raftpb.HardState // what was written before, in front of the entries
	snap  bool
}

func newStore(m *raft.MemStore, d *disk) *simStore {
	hs, _, _ := m.InitialState()
	return &simStore{MemStore: m, disk: d, durable: hs}
}

// Save implements raft.LogStore.
func (s *simStore) Save(hs *raftpb.HardState, ents []*raftpb.Entry, snap *raftpb.Snapshot, mustSync bool) error {
	s.synced = mustSync || len(ents) > 0 || !etcdraft.IsEmptySnap(snap)
	if s.disk.broken() && (mustSync || len(ents) > 0) {
		return errDisk
	}
	wrote, _, err := s.InitialState()
	if err != nil {
		return err
	}
	s.last = pendingWrite{ents: ents, state: s.durable, wrote: wrote, snap: !etcdraft.IsEmptySnap(snap)}
	if len(ents) > 0 {
		if high, err := s.LastIndex(); err == nil && ents[0].GetIndex() <= high {
			s.last.over, _ = s.Entries(ents[0].GetIndex(), high+1, 1<<30)
		}
	}
	if err := s.MemStore.Save(hs, ents, snap, mustSync); err != nil {
		return err
	}
	if mustSync || s.last.snap {
		s.durable, _, _ = s.InitialState()
	}
	return nil
}

// CreateSnapshot implements raft.LogStore: it syncs, and with it what was written before.
func (s *simStore) CreateSnapshot(index uint64, conf *raftpb.ConfState, data []byte, keep uint64) error {
	if err := s.MemStore.CreateSnapshot(index, conf, data, keep); err != nil {
		return err
	}
	s.last = pendingWrite{}
	var err error
	s.durable, _, err = s.InitialState()
	return err
}

// crash leaves what the next start finds. Of a write that was in progress there are some of the entries or none, and
// the hard state, which is written last, is the previous one.
func (s *simStore) crash(saving bool) error {
	snap, err := s.Snapshot()
	if err != nil {
		return err
	}
	hs := s.durable
	if n := len(s.last.ents); saving && n > 0 && !s.last.snap && s.last.ents[0].GetIndex() > snap.GetMetadata().GetIndex() && s.disk.w.chance(0.5) {
		if hs, err = s.tear(snap, s.disk.w.rng.IntN(n)); err != nil {
			return err
		}
	}
	s.last = pendingWrite{}
	commit := max(hs.GetCommit(), snap.GetMetadata().GetIndex())
	term, vote := hs.GetTerm(), hs.GetVote()
	s.durable = &raftpb.HardState{Term: &term, Vote: &vote, Commit: &commit}
	return s.SetHardState(s.durable)
}

func (s *simStore) tear(snap *raftpb.Snapshot, keep int) (*raftpb.HardState, error) {
	first := snap.GetMetadata().GetIndex() + 1
	var ents []*raftpb.Entry
	if at := s.last.ents[0].GetIndex(); at > first {
		var err error
		if ents, err = s.Entries(first, at, 1<<40); err != nil {
			return nil, err
		}
	}
	ents = slices.Clone(ents)
	hs := s.last.state
	if keep > 0 {
		ents, hs = append(ents, s.last.ents[:keep]...), s.last.wrote
	} else {
		ents = append(ents, s.last.over...)
	}
	m := &raft.MemStore{MemoryStorage: etcdraft.NewMemoryStorage()}
	if err := m.ApplySnapshot(snap); err != nil {
		return nil, err
	}
	s.MemStore = m
	return hs, m.Append(ents)
}

// copyOf is the log as a crash would leave it now.
func (s *simStore) copyOf() (*simStore, error) {
	snap, err := s.Snapshot()
	if err != nil {
		return nil, err
	}
	m := &raft.MemStore{MemoryStorage: etcdraft.NewMemoryStorage()}
	if !etcdraft.IsEmptySnap(snap) {
		if err := m.ApplySnapshot(snap); err != nil {
			return nil, err
		}
	}
	high, _ := s.LastIndex()
	if first := snap.GetMetadata().GetIndex() + 1; high >= first {
		ents, err := s.Entries(first, high+1, 1<<40)
		if err != nil {
			return nil, err
		}
		if err := m.Append(slices.Clone(ents)); err != nil {
			return nil, err
		}
	}
	c := &simStore{MemStore: m, durable: s.durable}
	return c, m.SetHardState(s.durable)
}
