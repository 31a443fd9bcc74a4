// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package cluster

import (
	"time"
)

// Deprecated: Use [ActRequestAttach].
const ActAsk = ActRequestAttach

// Deprecated: Use [ActResign].
const ActGiveUp = ActResign

// Deprecated: Use [ActSetUpstream].
const ActOrder = ActSetUpstream

// Deprecated: Use [ActSetDonorUpstream].
const ActOrderCatchUp = ActSetDonorUpstream

// Deprecated: Use [ActReadPosition].
const ActPosition = ActReadPosition

// Deprecated: Use [SynchronizedSlots].
func Awaited(k int, streaming []Follower, last []string) []string {
	return SynchronizedSlots(k, streaming, last)
}

// Deprecated: Use [Cause.Describe].
func (c Cause) Because(before NodeName) string { return c.Describe(before) }

// Deprecated: Use [DecisionRecord].
type Decided = DecisionRecord

// Deprecated: Use [XactStatus].
type Fate = XactStatus

// Deprecated: Use [FormationSettings].
type Formed = FormationSettings

// Deprecated: Use [RetainedWAL].
type Kept = RetainedWAL

// Deprecated: Use [LeaderView.PrimaryPartitioned].
func (v *LeaderView) CutOff() bool { return v.PrimaryPartitioned() }

// Deprecated: Use [LeaderView.OthersCouldServe].
func (v *LeaderView) OthersCould() bool { return v.OthersCouldServe() }

// Deprecated: Use [LeaderView.LacksSyncStandbys].
func (v *LeaderView) Short() bool { return v.LacksSyncStandbys() }

// Deprecated: Use [LeaderView.RemovalBlocker].
func (v *LeaderView) WhyStays(m *Member) string { return v.RemovalBlocker(m) }

// Deprecated: Use [LeaseRemaining].
func LeaseOver(r Report) time.Duration { return LeaseRemaining(r) }

// Deprecated: Use [LoggedBoots.AllApplied].
func (l *LoggedBoots) Over(index uint64) bool { return l.AllApplied(index) }

// Deprecated: Use [LoggedBoots.Record].
func (l *LoggedBoots) Saw(index uint64, command []byte) { l.Record(index, command) }

// Deprecated: Use [LostBytes].
func Lost(reports []Report, best Position) uint64 { return LostBytes(reports, best) }

// Deprecated: Use [Mismatch.Reversed].
func (m Mismatch) Turned() Mismatch { return m.Reversed() }

// Deprecated: Use [MaxNodes].
const MostNodes = MaxNodes

// Deprecated: Use [NameRequest].
type NameOrder = NameRequest

// Deprecated: Use [NodeNameRule].
const NameText = NodeNameRule

// Deprecated: Use [OpRequestResult].
const OpOrder = OpRequestResult

// Deprecated: Use [OpDryRunUpgrade].
const OpRehearse = OpDryRunUpgrade

// Deprecated: Use [SlotTarget].
type Place = SlotTarget

// Deprecated: Use [RestartedGrantMemory].
func Restarted(now time.Duration, longest time.Duration) GrantMemory {
	return RestartedGrantMemory(now, longest)
}

// Deprecated: Use [DiskPressure].
type Room = DiskPressure

// Deprecated: Use [PressureNone].
const RoomEnough = PressureNone

// Deprecated: Use [PressureWarning].
const RoomLow = PressureWarning

// Deprecated: Use [PressureReadOnly].
const RoomNone = PressureReadOnly

// Deprecated: Use [PressureCritical].
const RoomOut = PressureCritical

// Deprecated: Use [PressureSwitchover].
const RoomShort = PressureSwitchover

// Deprecated: Use [ApproxSize].
func RoughSize(n uint64) string { return ApproxSize(n) }

// Deprecated: Use [Space.ResumeThreshold].
func (s Space) Back() uint64 { return s.ResumeThreshold() }

// Deprecated: Use [Space.DescribeFree].
func (s Space) Left() string { return s.DescribeFree() }

// Deprecated: Use [Space.MustReleaseBallast].
func (s Space) LetGo() bool { return s.MustReleaseBallast() }

// Deprecated: Use [Space.MustReleaseBallastToFollow].
func (s Space) LetGoToFollow() bool { return s.MustReleaseBallastToFollow() }

// Deprecated: Use [Space.PromotionReserve].
func (s Space) Limit() uint64 { return s.PromotionReserve() }

// Deprecated: Use [Space.PollInterval].
func (s Space) LookAgain() time.Duration { return s.PollInterval() }

// Deprecated: Use [Space.ShouldCreateBallast].
func (s Space) MakeBallast() bool { return s.ShouldCreateBallast() }

// Deprecated: Use [Space.MaxRetainedWAL].
func (s Space) MostKept(held uint64, busy bool) uint64 { return s.MaxRetainedWAL(held, busy) }

// Deprecated: Use [Space.NoBallastReason].
func (s Space) NoBallast() string { return s.NoBallastReason() }

// Deprecated: Use [Space.WorthSwitchover].
func (s Space) Relieved(free uint64) bool { return s.WorthSwitchover(free) }

// Deprecated: Use [Space.Pressure].
func (s Space) Room(was DiskPressure) DiskPressure { return s.Pressure(was) }

// Deprecated: Use [Space.ShortageOver].
func (s Space) Roomy() bool { return s.ShortageOver() }

// Deprecated: Use [State.BranchedEarly].
func (s *State) BeganEarly(t Timeline, h History) (Position, bool) { return s.BranchedEarly(t, h) }

// Deprecated: Use [State.KeepsRollbackData].
func (s *State) Keeps(inc Incarnation) bool { return s.KeepsRollbackData(inc) }

// Deprecated: Use [State.LosslessSince].
func (s *State) KeptFrom() Epoch { return s.LosslessSince() }

// Deprecated: Use [State.LongestLease].
func (s *State) Longest() time.Duration { return s.LongestLease() }

// Deprecated: Use [State.FirstEpochWithout].
func (s *State) WentOn(end Position) (Epoch, bool) { return s.FirstEpochWithout(end) }

// Deprecated: Use [State.ExclusionReason].
func (s *State) WhyOut(n NodeName, inc Incarnation) string { return s.ExclusionReason(n, inc) }

// Deprecated: Use [Status.CandidatePenalty].
func (s *Status) Drawbacks() int { return s.CandidatePenalty() }

// Deprecated: Use [Tally.PrimaryPartitioned].
func (t Tally) CutOff() bool { return t.PrimaryPartitioned() }

// Deprecated: Use [Tally.OthersCouldServe].
func (t Tally) OthersCould() bool { return t.OthersCouldServe() }

// Deprecated: Use [Tally.LacksSyncStandbys].
func (t Tally) Short() bool { return t.LacksSyncStandbys() }

// Deprecated: Use [Tally.RemovalBlocker].
func (t Tally) WhyStays(m *Member) string { return t.RemovalBlocker(m) }

// Deprecated: Use [IndexCheck].
type Texts = IndexCheck

// Deprecated: Use [IndexCheckNotNeeded].
const TextsAlike = IndexCheckNotNeeded

// Deprecated: Use [IndexCheckPassed].
const TextsInOrder = IndexCheckPassed

// Deprecated: Use [IndexCheckFailed].
const TextsOutOfOrder = IndexCheckFailed

// Deprecated: Use [IndexCheckPending].
const TextsUnchecked = IndexCheckPending

// Deprecated: Use [IndexCheckUnavailable].
const TextsUnknown = IndexCheckUnavailable

// Deprecated: Use [NothingDoneSuffix].
const Undone = NothingDoneSuffix

// Deprecated: Use [UpgradeRequest].
type UpgradeOrder = UpgradeRequest

// Deprecated: Use [UpgradeRollback].
type WayBack = UpgradeRollback

// Deprecated: Use [PauseRemedy].
const WayOutOfPause = PauseRemedy

// Deprecated: It describes the commands of release 0.2.0, and later ones are missing.
type Operation struct {
	Op     Op
	Target bool   // it takes an optional node name
	Names  bool   // it requires a node name
	Asks   bool   // it is read-only, and takes a transaction id
	Loses  bool   // it has the flag --may-lose-commits
	Slots  bool   // it has the flag --may-lose-slots
	Ends   bool   // it has the flags --undo and --finish
	Old    bool   // it takes the id of the cluster that it replaces; without the id it is a dry run
	SQL    bool   // it is also an SQL function
	HTTP   string // its path on port 8008, for POST; empty: it has none
	Help   string // what it does, for the list of commands

	Schedules  bool // it has the flag --at
	Cancels    bool // it has the flag --cancel
	Finishes   bool // it has the flag --finish, but not --undo
	Configures bool // its arguments are a ConfigRequest, and it changes the configuration of Postgres
}

// Deprecated: It describes the commands of release 0.2.0, and later ones are missing.
func Operations() []Operation {
	return []Operation{
		{Op: OpSwitchover, SQL: true, HTTP: "/switchover", Target: true, Slots: true, Schedules: true, Cancels: true, Help: "switch over to NODE, or to the best standby"},
		{Op: OpFailover, SQL: true, HTTP: "/failover", Loses: true, Help: "elect another primary immediately, without a clean shutdown of the old one"},
		{Op: OpPause, SQL: true, HTTP: "/pause", Help: "pause automatic failover: only commands change the primary"},
		{Op: OpResume, SQL: true, HTTP: "/resume", Help: "resume automatic failover"},
		{Op: OpRestart, SQL: true, HTTP: "/restart", Target: true, Cancels: true, Help: "restart Postgres on all nodes, standbys first, or only on NODE"},
		{Op: OpReload, SQL: true, HTTP: "/reload", Help: "reload the configuration files of Postgres on all nodes"},
		{Op: OpReinit, SQL: true, HTTP: "/reinitialize", Names: true, Loses: true, Help: "clone the standby NODE again"},
		{Op: OpRotateKeys, SQL: true, HTTP: "/rotate-keys", Finishes: true, Help: "replace the cluster's certificates and keys without an outage"},
		{Op: OpAdd, SQL: true, HTTP: "/member/add", Names: true, Help: "allow a new node to join as NODE"},
		{Op: OpRemove, SQL: true, HTTP: "/member/remove", Names: true, Help: "remove NODE, running or not, and keep its data"},
		{Op: OpBackup, SQL: true, HTTP: "/backup", Help: "take a base backup now"},
		{Op: OpUpgrade, Ends: true, Loses: true, Cancels: true, Help: "upgrade the data to the major version of Postgres in the image"},
		{Op: OpReindex, Help: "rebuild the indexes affected by a collation change in the image"},
		{Op: OpMakeRoom, Loses: true, Help: "on a standby that is down for lack of disk space: delete its data and clone it again"},
		{Op: OpTransaction, SQL: true, HTTP: "/transaction/ID", Asks: true, Help: "show whether transaction ID committed, even across a failover"},
		{Op: OpRecover, Old: true, Help: "continue with this node alone, when the others are permanently lost"},
		{Op: OpPromote, Loses: true, Help: "stop following the server in PGQUORUM_FOLLOW, and take writes"},
		{Op: OpConfigSet, SQL: true, Configures: true, Help: "change settings on all nodes"},
		{Op: OpConfigReset, SQL: true, HTTP: "/config/reset", Configures: true, Help: "remove settings from the cluster's configuration, or drop a node's own values"},
		{Op: OpConfigRollback, SQL: true, HTTP: "/config/rollback", Configures: true, Help: "return to the previous version of the configuration, or to VERSION"},
		{Op: OpHBAAdd, SQL: true, HTTP: "/hba/add", Configures: true, Help: "add a rule to pg_hba.conf on all nodes"},
		{Op: OpHBARemove, SQL: true, HTTP: "/hba/remove", Configures: true, Help: "remove a rule from pg_hba.conf on all nodes"},
	}
}

// Deprecated: It describes the commands of release 0.2.0, and later ones are missing.
func StoreOperations() []Operation {
	return []Operation{
		{Op: "store put", SQL: true, HTTP: "PUT /store?key=KEY", Help: "set KEY to VALUE, and show its version"},
		{Op: "store get", SQL: true, HTTP: "GET /store?key=KEY", Help: "show the value of KEY"},
		{Op: "store delete", SQL: true, HTTP: "DELETE /store?key=KEY", Help: "delete KEY"},
		{Op: "store list", SQL: true, HTTP: "GET /store?prefix=PREFIX", Help: "list the keys that begin with PREFIX: version, key and value"},
		{Op: "store watch", HTTP: "GET /store?watch&prefix=PREFIX", Help: "list the keys that begin with PREFIX, and then each one that changes"},
	}
}

// PrimaryPartitioned reports whether the raft leader gets no status from the primary, and too few standbys say that they stream.
//
// Deprecated: Use [LeaderView.Stuck], which judges by progress.
func (v *LeaderView) PrimaryPartitioned() bool {
	if p := v.peer(v.State.Primary()); v.State.Phase != PhasePromoted || v.State.Async() || v.State.D.K == 0 || p == nil || p.hasFreshStatus() {
		return false
	}
	reached := 0
	for _, inc := range v.State.D.Set {
		q := v.peer(inc)
		if inc != v.State.Primary() && (q == nil || !q.hasFreshStatus() || q.Status.Streaming) {
			reached++
		}
	}
	return reached < v.State.D.K
}
