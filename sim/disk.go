// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"slices"
	"time"

	etcdraft "go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/fsm"
)

// disk is the device of a volume: how fast it is, how full, and whether it works.
type disk struct {
	w    *World
	slow float64       // how many times as long an fsync takes; zero: as usual
	hung time.Duration // until when no fsync ends
	fail time.Duration // until when every write fails

	tight   time.Duration // until when other files leave little room
	left    uint64        // how much room they leave
	ballast bool          // PROTOCOL 5.6.a
}

const (
	diskSize     = 20 << 30
	diskFree     = 10 << 30
	walSegment   = 16 << 20
	promoteNeeds = walSegment + 1<<20 // the first segment of the timeline, and a history file
)

// free is what Postgres may still write.
func (d *disk) free() uint64 {
	if d.w.now < d.tight {
		return d.left
	}
	return diskFree
}

func (d *disk) limitFreeSpace(left uint64, t time.Duration) { d.left, d.tight = left, d.w.now+t }

func (d *disk) makeBallast() error {
	if d.broken() || d.free() < cluster.BallastSize {
		return errDisk
	}
	d.ballast = true
	d.left -= min(d.left, cluster.BallastSize)
	return nil
}

func (d *disk) releaseBallast() {
	if d.ballast {
		d.ballast = false
		d.left += cluster.BallastSize
	}
}

func (v *volume) space() cluster.Space {
	if v.pg.kind != cluster.DiskPresent {
		return cluster.Space{}
	}
	s := cluster.Space{Known: true, Size: diskSize, Free: v.disk.free(), Segment: walSegment}
	if v.disk.ballast {
		s.Ballast = cluster.BallastSize
	}
	return s
}

// watchSpace imitates what tells the machine about the device.
func (l *container) watchSpace() {
	s := l.vol.space()
	l.post(agent.SpaceSeen{Space: s})
	l.after(byAgent, s.LookAgain(), l.watchSpace)
}

// setReadOnly has Postgres refuse new writes, or take them again (PROTOCOL 12.11).
func (j *job) setReadOnly() {
	if j.l.pg == nil {
		j.finish(agent.Result{}, errNotRunning)
		return
	}
	j.l.pg.refuses = j.t.Refuse
	j.finish(agent.Result{}, nil)
}

var errDisk = errors.New("no space left on device, or an error of it")

func (d *disk) broken() bool { return d.w.now < d.fail }

func (d *disk) heal() { d.slow, d.hung, d.fail, d.tight = 0, 0, 0, 0 }

func (v *volume) broken() bool { return v.disk.broken() }

func (d *disk) failWrites(t time.Duration) { d.fail = max(d.fail, d.w.now+t) }

// fsync takes from a to b microseconds, more on a slow disk.
func (d *disk) fsync(a, b int64) time.Duration {
	t := d.w.us(a, b)
	if d.slow > 1 {
		t = time.Duration(float64(t) * d.slow)
	}
	return t
}

// fsync calls fn when everything written before is durable. On a hung disk that is soon after the disk works again.
func (l *container) fsync(c processClass, a, b int64, fn func()) {
	d := &l.vol.disk
	if left := d.hung - d.w.now; left > 0 {
		l.after(c, min(left, 100*time.Millisecond), func() { l.fsync(c, a, b, fn) })
		return
	}
	l.after(c, d.fsync(a, b), fn)
}

// diskFailed ends PID 1, because a failed fsync is never tried again (PROTOCOL 4.9). Then the container starts again.
func (l *container) diskFailed(what string) {
	l.trace("%s: %v: PID 1 ends", what, errDisk)
	l.end(false)
	l.w.after(time.Second, l.n.start)
}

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

// crash leaves what the next start finds. Of a write that was under way there are some of the entries or none, and the hard state,
// which is written last, is the previous one.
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

// stateChanged shows a new state to the checkers and to the machine.
func (l *container) stateChanged(c fsm.Change) error {
	if c.Command != nil && c.State != c.Old {
		l.w.check.command(l, c.Index, c.Old, c.State, *c.Command)
	}
	s := c.State
	if l.program.Level < nextLevel {
		s.Recovery = 0 // a field that it does not know
	}
	if me := s.Member(l.vol.inc); me != nil && me.Boot == l.boot {
		l.vol.boots = []cluster.Boot{me.Boot}
	}
	l.vol.alone = s.HasMajority([]cluster.Incarnation{l.vol.inc})
	l.w.check.applied(l, c.Index, s)
	if m := l.w.opt.Mutant; m != MutantNone {
		s = m.visibleState(s, l.vol.inc)
	}
	l.events = append(l.events, agent.Applied{Index: c.Index, State: s, Events: c.Events})
	return nil
}

// nextLevel is the level of the version after this one. That version has a new command, which counts up a new field of the state. The
// field is State.Recovery here, which nothing else sets.
const nextLevel = cluster.Level + 1

var countUp = []byte(`{"count_up":{}}`)

// proposeNextLevel is a careless node of the next version: it proposes its new command without asking whether that is in force.
func (l *container) proposeNextLevel() {
	_ = l.core.Propose(countUp)
	l.pumpRaft()
	l.after(byAgent, l.w.between(200*time.Millisecond, 2*time.Second), l.proposeNextLevel)
}

// apply is cluster.Apply of the program of this life.
func (l *container) apply(s *cluster.State, index uint64, c cluster.Command) (*cluster.State, []cluster.Event) {
	if l.program.Level == nextLevel && c == (cluster.Command{}) { // what this version reads of countUp
		if s.Level < nextLevel && l.w.opt.Mutant != MutantLevel {
			return s, []cluster.Event{{Kind: "rejected", Detail: "not in force"}}
		}
		s = s.Clone()
		s.Recovery++
		return s, []cluster.Event{{Kind: "count_up"}}
	}
	if m := l.w.opt.Mutant; m != MutantNone {
		return m.apply(s, index, c)
	}
	return cluster.Apply(s, index, c)
}
