// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"bytes"
	"log/slog"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/raft"
)

// Every node applies the same committed entries, and must arrive at the same state. So an entry is either applied or
// skipped by all alike, and a node that cannot be sure of that stops. The rules for applying are versioned: the state's
// "level" says which are in force.
//
// A "boot" is one start of a node, with a random id that the node registers through the log. A volume that was copied
// or rolled back lacks the latest, and its links are refused. A restarted node may have forgotten which entries were
// committed, so until it has applied its log again, it also counts the boots that it finds there (PROTOCOL 1.13).
//
// The store is a key-value store for users, whose commands share the log.

// FSM is a node's copy of the replicated state, and of the store beside it. State, Applied, MayLink and the store may be used from any goroutine.
// The other methods are those of raft.FSM, which run on raft's.
type FSM struct {
	Program cluster.Program    // of this node
	Changed func(Change) error // acts on a new state before the next entry is applied; an error stops raft
	Log     *slog.Logger
	Command func(*cluster.State, uint64, cluster.Command) (*cluster.State, []cluster.Event) // default: cluster.Apply

	Store  store.Store
	Stored func(cluster.StoreCommand, store.Entry, error) // receives the result of a store command; may be nil

	state   atomic.Pointer[cluster.State]
	logged  atomic.Pointer[cluster.LoggedBoots] // nil: the state knows all of it
	applied atomic.Uint64
}

// Change is a new state, and where it comes from.
type Change struct {
	Index      uint64
	Old, State *cluster.State   // the same if a command was refused; Old is nil at first
	Command    *cluster.Command // nil: a snapshot, or a change of the members
	Events     []cluster.Event
}

// ReadLog records the boots in the log, which this node may have applied before it stopped.
func (f *FSM) ReadLog(s raft.LogStore) error {
	var boots cluster.LoggedBoots
	if err := raft.ForEachCommand(s, boots.Record); err != nil {
		return err
	}
	f.logged.Store(&boots)
	return nil
}

// State is the newest state; nil: there is none yet.
func (f *FSM) State() *cluster.State { return f.state.Load() }

// Applied is the index of the last applied entry, including store commands and empty entries.
func (f *FSM) Applied() uint64 { return f.applied.Load() }

// MayLink reports whether links from a node with these boots are accepted (PROTOCOL 1.13).
func (f *FSM) MayLink(inc cluster.Incarnation, boots []cluster.Boot) bool {
	s := f.State()
	return s == nil || s.MayLink(inc, boots, f.logged.Load())
}

// publishState installs a new state. A state of a level that this program does not know is fatal: it would apply later
// entries differently from the other nodes, and its snapshots would drop unknown fields (PROTOCOL 2.5.c).
func (f *FSM) publishState(c Change) error {
	if err := f.Program.Meets(c.State.Needs()); err != nil {
		return err
	}
	c.Old = f.state.Swap(c.State)
	f.dropLoggedBoots(c.Index)
	return f.Changed(c)
}

// dropLoggedBoots forgets the boots of the log once the state has all of them.
func (f *FSM) dropLoggedBoots(index uint64) {
	if l := f.logged.Load(); l != nil && l.AllApplied(index) {
		f.logged.Store(nil)
	}
}

// applyStore applies a store command. The agent is not notified.
func (f *FSM) applyStore(index uint64, c cluster.StoreCommand) {
	f.dropLoggedBoots(index)
	if f.State().Level < cluster.LevelStore { // nodes with an older program ignore it, so all must (PROTOCOL 2.5.a)
		return
	}
	if f.State().Demoted != nil { // no command follows the end of a cluster (PROTOCOL 23.12)
		return
	}
	e, err := f.Store.Apply(index, c)
	if f.Stored != nil {
		f.Stored(c, e, err)
	}
}

// Apply applies a committed command.
func (f *FSM) Apply(index, _ uint64, data []byte) error {
	defer f.applied.Store(index)
	old := f.State()
	if len(data) == 0 || old == nil {
		return nil
	}
	c, err := cluster.DecodeCommand(data)
	if err != nil {
		// Every node skips it alike. Damage is caught by the checksums of the log, and what a later version adds is
		// still JSON that decodes (PROTOCOL 2.5). Failing here would crash all nodes at every start.
		f.Log.Warn("log entry is not a command of this version", "index", index, "err", err)
		return nil
	}
	if c.Store != nil {
		f.applyStore(index, *c.Store)
		return nil
	}
	apply := f.Command
	if apply == nil {
		apply = cluster.Apply
	}
	s, events := apply(old, index, c)
	return f.publishState(Change{Index: index, State: s, Command: &c, Events: events})
}

// ApplyConf accepts or rejects a committed configuration change.
func (f *FSM) ApplyConf(index, _ uint64, change raft.ConfChange) (bool, error) {
	defer f.applied.Store(index)
	old := f.State()
	if old == nil {
		return true, nil // a member that joins is sent a snapshot that already holds the outcome
	}
	c, err := cluster.DecodeMemberChange(change.Context)
	if err != nil || uint64(c.Member.Inc) != change.ID {
		return false, nil // refused: raft applies an empty change
	}
	s, events, ok := cluster.ApplyConf(old, index, c)
	return ok, f.publishState(Change{Index: index, State: s, Events: events})
}

// Snapshot is the whole state, and the store if there is anything in it.
func (f *FSM) Snapshot() []byte {
	if s := f.State(); s != nil {
		return Join(s.Encode(), f.Store.Encode())
	}
	return nil
}

// Join makes a snapshot of a state and a store. Neither has a line break.
func Join(state, store []byte) []byte {
	if len(store) == 0 {
		return state
	}
	return bytes.Join([][]byte{state, store}, []byte("\n"))
}

// Restore replaces the state and the store.
func (f *FSM) Restore(index uint64, data []byte) error {
	defer f.applied.Store(index)
	state, stored, _ := bytes.Cut(data, []byte("\n"))
	s, err := cluster.DecodeState(state)
	if err == nil {
		err = f.Store.Restore(stored)
	}
	if err != nil {
		return err
	}
	return f.publishState(Change{Index: index, State: s})
}
