// SPDX-License-Identifier: Apache-2.0

package raft

import (
	"errors"
	"fmt"
	"log/slog"

	etcdraft "go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// etcd's raft library only computes. It collects what has to be done in a "Ready": entries and votes to persist,
// messages to send, and committed entries to apply. Core carries that out, in the order on which raft's safety depends:
// no vote or acknowledgement leaves before what it confirms is on disk. The caller supplies ticks and messages, calls
// Ready until nothing is left, and sends the result.
//
// A member's id is its "incarnation", a random number stored on its volume, so a node with a wiped volume is a
// different member.

// FSM is the state that the members agree on. Its methods are called by Core.Ready, one at a time, in the order of
// the log, and must be deterministic.
type FSM interface {
	// Apply applies a committed command. data is nil for entries without a command: raft's own at the start of
	// a term, and a configuration change that raft itself had to refuse. An error is fatal: nothing after this entry is
	// applied, and no snapshot is taken.
	Apply(index, term uint64, data []byte) error
	// ApplyConf accepts or rejects a committed configuration change. A change that is not accepted is applied
	// to raft as an empty one. An error is fatal, as for Apply.
	ApplyConf(index, term uint64, change ConfChange) (accept bool, err error)
	// Snapshot returns the whole state as of the last Apply.
	Snapshot() []byte
	// Restore replaces the whole state by a snapshot. An error is fatal.
	Restore(index uint64, data []byte) error
}

// Options configure a Core.
type Options struct {
	ID     uint64 // the incarnation; not 0, 2^64-1 or 2^64-2
	Store  LogStore
	FSM    FSM
	Logger *slog.Logger

	ElectionTicks  int // 10 if zero; raft randomises between one and two times this
	HeartbeatTicks int // 1 if zero

	SnapshotEvery uint64 // applied entries between snapshots; 1000 if zero
	KeepEntries   uint64 // entries kept before a snapshot, so that a member slightly behind needs none; 500 if zero

	// SendEarly, if set, is given the messages that raft allows to leave before this Ready's own writes are
	// durable (everything but votes and acknowledgements): a leader's fsync and its followers' then run at the same
	// time. It is called inside Ready and must not call back. Those messages are not in Output.
	SendEarly func([]*raftpb.Message)
}

// Limits on messages, proposals and the log.
const (
	maxMessageBytes     = 1 << 20
	maxInflight         = 256
	maxUncommittedBytes = 16 << 20
	// MaxProposal is the largest command. State is kilobytes (PROTOCOL 2.2), so it is never reached.
	MaxProposal = 1 << 20
	// A snapshot that is not acknowledged after this many election timeouts is sent again.
	snapshotResendTimeouts = 2
	// The log is in memory too. So large commands trigger a snapshot earlier, and fewer of them are kept.
	snapshotBytes = 4 << 20
	keepBytes     = 1 << 20
)

// ErrTooLarge refuses a proposal above MaxProposal.
var ErrTooLarge = errors.New("proposal is too large")

// ErrRolledBack stops a member whose log lacks entries that it has acknowledged to the leader.
var ErrRolledBack = errors.New("this volume was rolled back or copied, or its disk has lost acknowledged writes")

// Core is one member: raft's RawNode, its store and the owner's FSM. It has no goroutine, no clock and no lock.
// Everything it does is decided by the calls made and by crypto/rand (election timeouts), so that a simulator which
// seeds that gets the same run again.
type Core struct {
	opts  Options
	rn    *etcdraft.RawNode
	log   *slog.Logger
	conf  *raftpb.ConfState // the members, as of the last applied entry
	err   error             // fatal; every later call returns it
	ticks uint64

	applied     uint64            // the index of the last applied entry
	snapshotted uint64            // that of the last snapshot
	bytes       uint64            // of the commands since the last snapshot
	confChanged bool              // since the last snapshot
	role        RoleChanged       // as Ready last reported it
	snapSince   map[uint64]uint64 // member -> tick at which its snapshot was sent; looked up, never iterated
}

// Output is the part of a Ready that the caller must handle.
type Output struct {
	Messages []*raftpb.Message
	Role     *RoleChanged // nil when nothing changed
}

// New starts a member from what its store holds and restores the FSM from the newest snapshot.
func New(o Options) (*Core, error) {
	if o.Store == nil || o.FSM == nil || o.Logger == nil {
		return nil, errors.New("start raft: store, fsm and logger must be given")
	}
	setDefault(&o.ElectionTicks, 10)
	setDefault(&o.HeartbeatTicks, 1)
	setDefault(&o.SnapshotEvery, 1000)
	setDefault(&o.KeepEntries, 500)
	snap, err := o.Store.Snapshot()
	if err != nil {
		return nil, fmt.Errorf("start raft: read snapshot: %w", err)
	}
	c := &Core{
		opts: o, log: o.Logger,
		conf:      raftpb.EnsureConfState(snap.GetMetadata().GetConfState()),
		snapSince: map[uint64]uint64{},
	}
	if !etcdraft.IsEmptySnap(snap) {
		c.applied = snap.GetMetadata().GetIndex()
		c.snapshotted = c.applied
		if err := o.FSM.Restore(c.applied, snap.GetData()); err != nil {
			return nil, fmt.Errorf("start raft: restore snapshot at %d: %w", c.applied, err)
		}
	}
	c.rn, err = etcdraft.NewRawNode(&etcdraft.Config{
		ID:                        o.ID,
		ElectionTick:              o.ElectionTicks,
		HeartbeatTick:             o.HeartbeatTicks,
		Storage:                   o.Store,
		Applied:                   c.applied,
		MaxSizePerMsg:             maxMessageBytes,
		MaxInflightMsgs:           maxInflight,
		MaxUncommittedEntriesSize: maxUncommittedBytes,
		CheckQuorum:               true,
		PreVote:                   true,
		StepDownOnRemoval:         true,
		Logger:                    raftLogger{o.Logger},
	})
	if err != nil {
		return nil, fmt.Errorf("start raft: %w", err)
	}
	return c, nil
}

func setDefault[T int | uint64](v *T, d T) {
	if *v == 0 {
		*v = d
	}
}

// Tick advances raft's clock by one tick.
func (c *Core) Tick() {
	if c.err != nil {
		return
	}
	c.ticks++
	c.rn.Tick()
	if c.ticks%uint64(c.opts.ElectionTicks) == 0 {
		c.resendSnapshots()
	}
}

// resendSnapshots stops waiting for a snapshot that was lost with its link. Unless told, raft never again sends to a
// member that it believes to be receiving a snapshot.
func (c *Core) resendSnapshots() {
	var stuck []uint64
	c.rn.WithProgress(func(id uint64, _ etcdraft.ProgressType, pr tracker.Progress) {
		if pr.State != tracker.StateSnapshot {
			delete(c.snapSince, id)
			return
		}
		since, ok := c.snapSince[id]
		if !ok {
			c.snapSince[id] = c.ticks
		} else if c.ticks-since >= uint64(snapshotResendTimeouts*c.opts.ElectionTicks) {
			stuck = append(stuck, id)
		}
	})
	for _, id := range stuck {
		delete(c.snapSince, id)
		c.SnapshotFailed(id)
	}
}

// Step processes a peer's message. An error means that the message was dropped. Only ErrRolledBack is fatal, and Ready
// returns it too.
func (c *Core) Step(m *raftpb.Message) error {
	if c.err != nil {
		return c.err
	}
	if m.GetTo() != c.opts.ID {
		return fmt.Errorf("step raft message: addressed to %016x", m.GetTo())
	}
	if m.GetType() == raftpb.MsgHeartbeat { // its commit index never exceeds what this member has acknowledged
		last, err := c.opts.Store.LastIndex()
		if err == nil && last < m.GetCommit() {
			err = fmt.Errorf("%w: raft's log ends with entry %d, but this node had acknowledged entry %d", ErrRolledBack, last, m.GetCommit())
		}
		if err != nil {
			c.err = err
			return err
		}
	}
	if err := c.rn.Step(m); err != nil {
		return fmt.Errorf("step raft message: %w", err)
	}
	return nil
}

// Propose hands a command to raft; a follower forwards it to the leader. It may still be lost: only Apply shows that it was accepted.
func (c *Core) Propose(data []byte) error {
	if c.err != nil {
		return c.err
	}
	if len(data) == 0 || len(data) > MaxProposal {
		return fmt.Errorf("propose %d bytes: %w", len(data), ErrTooLarge)
	}
	if err := c.rn.Propose(data); err != nil {
		return fmt.Errorf("propose: %w", err)
	}
	return nil
}

// ProposeConf hands a configuration change to raft. While another change is not applied yet, the leader silently
// replaces this one by an empty entry. So check the configuration afterwards, and propose again if need be.
func (c *Core) ProposeConf(change ConfChange) error {
	if c.err != nil {
		return c.err
	}
	cc, err := change.encode()
	if err != nil {
		return fmt.Errorf("propose configuration: %w", err)
	}
	if err := c.rn.ProposeConfChange(cc); err != nil {
		return fmt.Errorf("propose configuration: %w", err)
	}
	return nil
}

// Campaign starts an election now (a pre-vote first).
func (c *Core) Campaign() error {
	if c.err != nil {
		return c.err
	}
	return c.rn.Campaign()
}

// ForgetLeader makes a follower grant pre-votes at once instead of waiting for the election timeout. Call it only
// with evidence that the leader is dead (PROTOCOL 6.6).
func (c *Core) ForgetLeader() error {
	if c.err != nil {
		return c.err
	}
	return c.rn.ForgetLeader()
}

// TransferLeader asks another member to take over raft's leadership. That may fail.
func (c *Core) TransferLeader(id uint64) {
	if c.err == nil {
		c.rn.TransferLeader(id)
	}
}

// ReportUnreachable tells raft that a message to id was dropped.
func (c *Core) ReportUnreachable(id uint64) {
	if c.err == nil {
		c.rn.ReportUnreachable(id)
	}
}

// SnapshotFailed tells raft that a snapshot did not reach id.
func (c *Core) SnapshotFailed(id uint64) {
	if c.err == nil {
		c.rn.ReportSnapshot(id, etcdraft.SnapshotFailure)
	}
}

// HasReady reports whether a Ready is pending.
func (c *Core) HasReady() bool { return c.err == nil && c.rn.HasReady() }

// Ready processes one raft Ready completely: persist, send, apply, and perhaps snapshot. It returns false if there was
// nothing to do. An error is fatal: nothing of this Ready may be used, and the process must exit without writing
// anything else (PROTOCOL 4.9).
func (c *Core) Ready() (Output, bool, error) {
	if c.err != nil {
		return Output{}, false, c.err
	}
	if !c.rn.HasReady() {
		return Output{}, false, nil
	}
	rd := c.rn.Ready()
	out := Output{Messages: rd.Messages}
	if c.opts.SendEarly != nil {
		out.Messages = c.sendEarly(rd.Messages)
	}
	if err := c.persistAndApply(rd); err != nil {
		c.err = fmt.Errorf("raft: %w", err)
		return Output{}, false, c.err
	}
	c.rn.Advance(rd)
	if r := c.Role(); r != c.role {
		c.role = r
		out.Role = &r
	}
	return out, true, nil
}

// sendEarly sends the messages that do not depend on our fsync and returns the rest.
func (c *Core) sendEarly(all []*raftpb.Message) []*raftpb.Message {
	var early, late []*raftpb.Message
	for _, m := range all {
		switch m.GetType() {
		case raftpb.MsgAppResp, raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
			late = append(late, m)
		default:
			early = append(early, m)
		}
	}
	if len(early) > 0 {
		c.opts.SendEarly(early)
	}
	return late
}

func (c *Core) persistAndApply(rd etcdraft.Ready) error {
	if err := c.opts.Store.Save(rd.HardState, rd.Entries, rd.Snapshot, rd.MustSync); err != nil {
		return fmt.Errorf("save: %w", err)
	}
	if !etcdraft.IsEmptySnap(rd.Snapshot) {
		meta := rd.Snapshot.GetMetadata()
		if err := c.opts.FSM.Restore(meta.GetIndex(), rd.Snapshot.GetData()); err != nil {
			return fmt.Errorf("restore snapshot at %d: %w", meta.GetIndex(), err)
		}
		c.applied, c.snapshotted = meta.GetIndex(), meta.GetIndex()
		c.conf = raftpb.EnsureConfState(meta.GetConfState())
	}
	for _, e := range rd.CommittedEntries {
		if err := c.apply(e); err != nil {
			return fmt.Errorf("apply %d: %w", e.GetIndex(), err)
		}
	}
	return c.maybeSnapshot()
}

func (c *Core) apply(e *raftpb.Entry) error {
	index, term := e.GetIndex(), e.GetTerm()
	c.applied = index
	c.bytes += uint64(len(e.GetData()))
	if e.GetType() == raftpb.EntryNormal {
		data := e.GetData()
		if len(data) == 0 {
			data = nil
		}
		return c.opts.FSM.Apply(index, term, data)
	}
	change, err := decodeConf(e)
	if err != nil || !change.leavesVoter(c.conf) {
		c.log.Warn("configuration change refused", "index", index, "change", change.Type.String(), "err", err)
		c.conf = c.rn.ApplyConfChange(emptyChange())
		return c.opts.FSM.Apply(index, term, nil)
	}
	accepted, err := c.opts.FSM.ApplyConf(index, term, change)
	if err != nil {
		return err
	}
	if !accepted {
		c.conf = c.rn.ApplyConfChange(emptyChange())
		return nil
	}
	cc, err := change.encode()
	if err != nil {
		panic("raft: a decoded configuration change does not encode: " + err.Error())
	}
	c.conf = c.rn.ApplyConfChange(cc)
	c.confChanged = true
	if change.Type == Remove {
		delete(c.snapSince, change.ID)
	}
	return nil
}

// emptyChange replaces a rejected change: raft requires ApplyConfChange for every one in the log.
func emptyChange() *raftpb.ConfChange {
	return &raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: new(uint64(0))}
}

// maybeSnapshot also takes a snapshot after each configuration change: raft ignores a snapshot whose configuration
// lacks the receiver, so a new member could never start from an older one.
func (c *Core) maybeSnapshot() error {
	entries := c.applied - c.snapshotted
	if entries < c.opts.SnapshotEvery && c.bytes < snapshotBytes && !c.confChanged {
		return nil
	}
	// As many entries stay as fit into keepBytes, at their recent average size.
	keep := min(c.opts.KeepEntries, keepBytes*entries/max(c.bytes, 1))
	if err := c.opts.Store.CreateSnapshot(c.applied, c.conf, c.opts.FSM.Snapshot(), keep); err != nil {
		return fmt.Errorf("snapshot at %d: %w", c.applied, err)
	}
	c.snapshotted, c.bytes, c.confChanged = c.applied, 0, false
	return nil
}
