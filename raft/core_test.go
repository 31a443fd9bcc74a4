// SPDX-License-Identifier: Apache-2.0

package raft

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"

	"go.etcd.io/raft/v3/raftpb"
)

func discardLogger() *slog.Logger { return slog.New(slog.DiscardHandler) }

// listFSM keeps every command it was given; it refuses configuration changes whose context says so.
type listFSM struct {
	items    []string
	applied  uint64
	restored int
	broken   map[string]error // what it cannot apply
}

func (f *listFSM) Apply(index, _ uint64, data []byte) error {
	f.applied = index
	if data != nil {
		f.items = append(f.items, string(data))
	}
	return f.broken[string(data)]
}

func (f *listFSM) ApplyConf(index, _ uint64, c ConfChange) (bool, error) {
	f.applied = index
	f.items = append(f.items, fmt.Sprintf("%s %d", c.Type, c.ID))
	return string(c.Context) != "refuse me", f.broken[string(c.Context)]
}

func (f *listFSM) Snapshot() []byte {
	return append(binary.BigEndian.AppendUint64(nil, f.applied), strings.Join(f.items, "\n")...)
}

func (f *listFSM) Restore(index uint64, data []byte) error {
	f.restored++
	f.applied, f.items = index, nil
	if len(data) > 8 {
		f.items = strings.Split(string(data[8:]), "\n")
	}
	return nil
}

// testCluster is a handful of Cores joined by a network without loss, on virtual time.
type testCluster struct {
	t           *testing.T
	cores       map[uint64]*Core
	fsms        map[uint64]*listFSM
	ids         []uint64
	partitioned map[uint64]bool
	trace       bytes.Buffer
}

func newTestCluster(t *testing.T, voters ...uint64) *testCluster {
	l := &testCluster{t: t, cores: map[uint64]*Core{}, fsms: map[uint64]*listFSM{}, partitioned: map[uint64]bool{}}
	for _, id := range voters {
		s, err := NewMemStore(voters, nil)
		if err != nil {
			t.Fatal(err)
		}
		l.add(id, s)
	}
	return l
}

func (l *testCluster) add(id uint64, s LogStore) {
	l.t.Helper()
	f := &listFSM{}
	c, err := New(Options{ID: id, Store: s, FSM: f, Logger: discardLogger(), SnapshotEvery: 50, KeepEntries: 10})
	if err != nil {
		l.t.Fatal(err)
	}
	l.cores[id], l.fsms[id] = c, f
	if !slices.Contains(l.ids, id) {
		l.ids = append(l.ids, id)
	}
}

// settle carries messages until no member has anything to do.
func (l *testCluster) settle() {
	l.t.Helper()
	for busy := true; busy; {
		busy = false
		for _, id := range l.ids {
			for {
				out, more, err := l.cores[id].Ready()
				if err != nil {
					l.t.Fatal(err)
				}
				if !more {
					break
				}
				busy = true
				for _, m := range out.Messages {
					fmt.Fprintf(&l.trace, "%d>%d %s %d\n", id, m.GetTo(), m.GetType(), m.GetIndex())
					if to := l.cores[m.GetTo()]; to != nil && !l.partitioned[id] && !l.partitioned[m.GetTo()] {
						_ = to.Step(m)
					}
				}
			}
		}
	}
}

func (l *testCluster) ticks(n int) {
	for range n {
		for _, id := range l.ids {
			l.cores[id].Tick()
		}
		l.settle()
	}
}

func (l *testCluster) leader() uint64 {
	l.t.Helper()
	for range 100 {
		l.ticks(1)
		for _, id := range l.ids {
			if !l.partitioned[id] && l.cores[id].Role().Self == Leader {
				return id
			}
		}
	}
	l.t.Fatal("no leader after 100 ticks")
	return 0
}

func TestCoreReplicates(t *testing.T) {
	l := newTestCluster(t, 1, 2, 3)
	lead := l.leader()
	follower := l.ids[int(lead)%3]
	if err := l.cores[follower].Propose([]byte("through a follower")); err != nil {
		t.Fatal(err)
	}
	for i := range 120 {
		if err := l.cores[lead].Propose(fmt.Appendf(nil, "c%d", i)); err != nil {
			t.Fatal(err)
		}
		l.settle()
	}
	l.ticks(2)
	for _, id := range l.ids {
		if got := l.fsms[id].items; len(got) != 121 || !slices.Equal(got, l.fsms[lead].items) {
			t.Fatalf("member %d has %d items", id, len(got))
		}
	}
	if first, _ := l.cores[lead].opts.Store.FirstIndex(); first < 50 {
		t.Fatalf("the log was not compacted: first index %d", first)
	}
}

// TestCoreKeepsFewLargeCommands: the log is in memory, so it is bounded by its size too.
func TestCoreKeepsFewLargeCommands(t *testing.T) {
	s, err := NewMemStore([]uint64{1}, nil)
	if err != nil {
		t.Fatal(err)
	}
	c, err := New(Options{ID: 1, Store: s, FSM: &listFSM{}, Logger: discardLogger()})
	if err != nil {
		t.Fatal(err)
	}
	_ = c.Campaign()
	const size = 64 << 10
	for range 200 {
		for more := true; more; {
			if _, more, err = c.Ready(); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.Propose(make([]byte, size)); err != nil {
			t.Fatal(err)
		}
	}
	first, _ := s.FirstIndex()
	if last, _ := s.LastIndex(); last < 200 || (last-first)*size > snapshotBytes+keepBytes {
		t.Errorf("the log has the entries from %d to %d, of %d bytes each", first, last, size)
	}
}

func TestCoreForgetLeaderMakesElectionImmediate(t *testing.T) {
	l := newTestCluster(t, 1, 2, 3)
	lead := l.leader()
	l.ticks(5)
	l.partitioned[lead] = true
	var rest []uint64
	for _, id := range l.ids {
		if id != lead {
			rest = append(rest, id)
		}
	}
	if err := l.cores[rest[0]].Campaign(); err != nil {
		t.Fatal(err)
	}
	l.settle()
	if l.cores[rest[0]].Role().Self == Leader {
		t.Fatal("a campaign won while the other follower still hears of a leader")
	}
	for _, id := range rest {
		if err := l.cores[id].ForgetLeader(); err != nil {
			t.Fatal(err)
		}
	}
	l.settle()
	if err := l.cores[rest[0]].Campaign(); err != nil {
		t.Fatal(err)
	}
	l.settle()
	if s := l.cores[rest[0]].Role(); s.Self != Leader {
		t.Fatalf("no election without a tick: %+v", s)
	}
}

func TestCoreMembership(t *testing.T) {
	l := newTestCluster(t, 1, 2, 3)
	lead := l.leader()
	for i := range 60 {
		_ = l.cores[lead].Propose(fmt.Appendf(nil, "c%d", i))
		l.settle()
	}
	s, err := NewMemStore(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	l.add(4, s)
	change := func(c ConfChange) {
		t.Helper()
		if err := l.cores[lead].ProposeConf(c); err != nil {
			t.Fatal(err)
		}
		l.ticks(5)
	}
	change(ConfChange{Type: AddLearner, ID: 5, Context: []byte("refuse me")})
	if learners := l.cores[lead].conf.GetLearners(); len(learners) != 0 {
		t.Fatalf("a refused change took effect: learners %v", learners)
	}
	change(ConfChange{Type: AddLearner, ID: 4})
	if st := l.cores[4].Role(); st.Self != Learner || !slices.Equal(l.fsms[4].items, l.fsms[lead].items) {
		t.Fatalf("learner did not catch up: %+v", st)
	}
	if l.fsms[4].restored != 1 {
		t.Fatalf("learner received %d snapshots", l.fsms[4].restored)
	}
	change(ConfChange{Type: AddVoter, ID: 4})
	victim := l.ids[int(lead)%3]
	change(ConfChange{Type: Remove, ID: victim})
	want := slices.DeleteFunc([]uint64{1, 2, 3, 4}, func(id uint64) bool { return id == victim })
	if v := l.cores[4].conf.GetVoters(); !slices.Equal(v, want) || l.cores[4].Role().Self != Follower {
		t.Fatalf("voters %v, want %v", v, want)
	}
}

func TestCoreNeverRemovesTheLastVoter(t *testing.T) {
	l := newTestCluster(t, 1)
	l.leader()
	if err := l.cores[1].ProposeConf(ConfChange{Type: Remove, ID: 1}); err != nil {
		t.Fatal(err)
	}
	l.ticks(2)
	if v := l.cores[1].conf.GetVoters(); !slices.Equal(v, []uint64{1}) {
		t.Fatalf("voters %v", v)
	}
	if err := l.cores[1].Propose([]byte("still alive")); err != nil {
		t.Fatal(err)
	}
	l.settle()
	if !slices.Equal(l.fsms[1].items, []string{"still alive"}) {
		t.Fatalf("items %v", l.fsms[1].items)
	}
}

// A snapshot that is lost with its link must be sent again; raft alone would wait for ever.
func TestCoreResendsLostSnapshot(t *testing.T) {
	l := newTestCluster(t, 1, 2, 3)
	lead := l.leader()
	lag := l.ids[int(lead)%3]
	l.partitioned[lag] = true
	for i := range 150 {
		_ = l.cores[lead].Propose(fmt.Appendf(nil, "c%d", i))
		l.settle()
	}
	c := l.cores[lead]
	c.Tick()
	l.settle()
	// The member answers a heartbeat, so that the leader believes it alive and sends the snapshot into the cut.
	l.partitioned[lag] = false
	for range 30 {
		c.Tick()
		l.cores[lag].Tick()
		l.settleDroppingSnapshots()
	}
	_, snapshotting := c.snapSince[lag]
	if !snapshotting && l.fsms[lag].restored > 1 {
		t.Fatal("the snapshot got through while it should have been lost")
	}
	l.ticks(60)
	if !slices.Equal(l.fsms[lag].items, l.fsms[lead].items) {
		t.Fatalf("lagging member has %d items of %d", len(l.fsms[lag].items), len(l.fsms[lead].items))
	}
}

func (l *testCluster) settleDroppingSnapshots() {
	for busy := true; busy; {
		busy = false
		for _, id := range l.ids {
			out, more, err := l.cores[id].Ready()
			if err != nil {
				l.t.Fatal(err)
			}
			busy = busy || more
			for _, m := range out.Messages {
				if to := l.cores[m.GetTo()]; to != nil && m.GetType() != raftpb.MsgSnap {
					_ = to.Step(m)
				}
			}
		}
	}
}

type brokenStore struct{ *MemStore }

var errDisk = errors.New("disk is gone")

func (brokenStore) Save(*raftpb.HardState, []*raftpb.Entry, *raftpb.Snapshot, bool) error {
	return errDisk
}

func TestCoreStopsAtStoreError(t *testing.T) {
	s, err := NewMemStore([]uint64{1}, nil)
	if err != nil {
		t.Fatal(err)
	}
	c, err := New(Options{ID: 1, Store: brokenStore{s}, FSM: &listFSM{}, Logger: discardLogger()})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Campaign(); err != nil {
		t.Fatal(err)
	}
	out, more, err := c.Ready()
	if !errors.Is(err, errDisk) || more || len(out.Messages) != 0 {
		t.Fatalf("got %v, %v, %v", out, more, err)
	}
	if err := c.Propose([]byte("x")); !errors.Is(err, errDisk) {
		t.Fatalf("a failed core accepted a proposal: %v", err)
	}
	if _, _, err := c.Ready(); !errors.Is(err, errDisk) {
		t.Fatalf("a failed core continued: %v", err)
	}
}

// TestCoreStopsWithAnOldLog: a member whose log was rolled back reports that, and does not panic.
func TestCoreStopsWithAnOldLog(t *testing.T) {
	l := newTestCluster(t, 1, 2, 3)
	if err := l.cores[1].Campaign(); err != nil {
		t.Fatal(err)
	}
	l.settle()
	if err := l.cores[1].Propose([]byte("x")); err != nil {
		t.Fatal(err)
	}
	l.settle()
	old, err := NewMemStore([]uint64{1, 2, 3}, nil)
	if err != nil {
		t.Fatal(err)
	}
	l.add(3, old)
	l.cores[1].Tick()
	out, _, err := l.cores[1].Ready()
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range out.Messages {
		if m.GetTo() == 3 {
			err = l.cores[3].Step(m)
		}
	}
	if _, _, after := l.cores[3].Ready(); !errors.Is(err, ErrRolledBack) || !errors.Is(after, ErrRolledBack) {
		t.Errorf("%v, then %v", err, after)
	}
}

// TestCoreStopsAtApplyError: an error from the FSM stops the core before it applies more or takes a snapshot.
func TestCoreStopsAtApplyError(t *testing.T) {
	s, err := NewMemStore([]uint64{1}, nil)
	if err != nil {
		t.Fatal(err)
	}
	unknown := errors.New("not known here")
	f := &listFSM{broken: map[string]error{"new": unknown}}
	c, err := New(Options{ID: 1, Store: s, FSM: f, Logger: discardLogger(), SnapshotEvery: 1})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Campaign(); err != nil {
		t.Fatal(err)
	}
	settled := func() error {
		for {
			if _, more, err := c.Ready(); !more {
				return err
			}
		}
	}
	if err := settled(); err != nil {
		t.Fatal(err)
	}
	for _, x := range []string{"old", "new", "newer"} {
		if err := c.Propose([]byte(x)); err != nil {
			t.Fatal(err)
		}
	}
	if err := settled(); !errors.Is(err, unknown) || !slices.Equal(f.items, []string{"old", "new"}) {
		t.Fatalf("%v after %v", err, f.items)
	}
	if snap, err := s.Snapshot(); err != nil || strings.Contains(string(snap.GetData()), "new") {
		t.Fatalf("a snapshot was made of it: %v, %q", err, snap.GetData())
	}
}

func TestCoreIsDeterministic(t *testing.T) {
	run := func(t *testing.T, seed uint64) string {
		cryptotest.SetGlobalRandom(t, seed)
		l := newTestCluster(t, 1, 2, 3, 4, 5)
		for round := range 5 {
			lead := l.leader()
			_ = l.cores[lead].Propose(fmt.Appendf(nil, "r%d", round))
			l.ticks(7)
			l.partitioned = map[uint64]bool{lead: true}
			l.ticks(40)
			l.partitioned = map[uint64]bool{}
		}
		return l.trace.String()
	}
	var first string
	for i := range 3 {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			got := run(t, 42)
			if i == 0 {
				first = got
			} else if got != first {
				t.Fatal("the same seed gave another run")
			}
		})
	}
	t.Run("control", func(t *testing.T) {
		if run(t, 43) == first {
			t.Fatal("another seed gave the same run: the seed has no effect")
		}
	})
}
