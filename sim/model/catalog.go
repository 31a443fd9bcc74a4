// SPDX-License-Identifier: Apache-2.0

package model

// Row describes a mutant.
type Row struct {
	Mutant Mutant
	Name   string
	Rule   string // the rule of the protocol that it breaks
	World  World  // where the search finds it
	Breaks set    // the violations that count; zero: all
}

func violationSet(vs ...violation) set {
	var s set
	for _, v := range vs {
		s |= id(v).set()
	}
	return s
}

// row finds the description of a mutant.
func (mut Mutant) row() Row {
	for _, r := range append(Mutants(), Held()...) {
		if r.Mutant == mut {
			return r
		}
	}
	return Row{}
}

// world makes the bounds for a mutant: three nodes, with a change. The functions below are such changes.
func world(change func(*World)) World {
	w := World{Name: "three", Nodes: 3, Set: 7, Epochs: 3, Lag: 4, Crashes: 1, Writes: 1}
	change(&w)
	return w
}

func twoEpochs(w *World)           { w.Epochs = 2 }
func threeEpochs(*World)           {}
func twoWrites(w *World)           { w.Writes = 2 }
func twoWritesTwoCrashes(w *World) { w.Writes, w.Crashes = 2, 2 }
func fourEpochs(w *World) {
	w.Epochs, w.Crashes, w.Lag = 4, 2, 3
	w.Skip = 1<<doAttach | 1<<doAdmit | 1<<doStart | 1<<doRewind | 1<<doExpire | 1<<doPromoted
}

// setOfOne has commits on the first primary only. Two other data nodes vote.
func setOfOne(w *World) { w.Name, w.Set = "set of one", 1 }

func setOfOneGrows(w *World) { w.Name, w.Set, w.Epochs, w.Changes = "set of one grows", 1, 2, 1 }

func pairShrinks(w *World) {
	w.Name, w.Set, w.Epochs, w.Changes, w.Reverts = "set of two changes", 3, 2, 1, 1
}

func pairElects(w *World) { w.Name, w.Set, w.Changes = "set of two changes", 3, 1 }

// replacesNode replaces the third node.
func replacesNode(w *World) {
	w.Name, w.Set, w.Epochs, w.Wipes, w.Conf, w.Crashes, w.Writes = "third node replaced", 3, 2, 1, 1, 0, 0
}

func replacesNodeLagging(w *World) { replacesNode(w); w.Lag = 5 }

// addsNode adds a fourth node as a learner.
func addsNode(w *World) {
	w.Name, w.Nodes, w.Set, w.Outside, w.Epochs, w.Conf, w.Crashes, w.Writes = "fourth node joins", 4, 7, 8, 2, 1, 0, 0
}

func wiped(w *World) { w.Name, w.Epochs, w.Wipes, w.Crashes, w.Writes = "wipe", 2, 1, 0, 0 }

func fiveNodes(w *World) { w.Name, w.Nodes, w.Epochs, w.Crashes = "five, set of three", 5, 2, 0 }

func withEvidence(w *World) { w.Name, w.Evidence, w.Epochs = "evidence", true, 2 }

func suspends(w *World) { w.Name, w.Suspend, w.Epochs = "suspension", true, 2 }

func withSpares(w *World) { w.Name, w.Spares, w.Crashes = "spares", true, 0 }

func withReboots(w *World) { w.Name, w.Reboots, w.Crashes, w.Epochs = "reboots", true, 2, 2 }

func withStops(w *World) {
	w.Name, w.Set, w.Witness, w.Stops = "planned stops", 3, 4, true
	w.Epochs, w.Lag, w.Crashes, w.Changes = 2, 3, 2, 2
}

func withRollback(w *World) { w.Name, w.Rollbacks, w.Crashes, w.Epochs = "volume set back", 1, 2, 2 }

// Mutants are those that must yield a counterexample.
func Mutants() []Row {
	i1, i2, i5, all := violationSet(brokenI1), violationSet(brokenI2), violationSet(brokenI5), set(0)
	lost, mixed := violationSet(brokenI1, brokenI5), violationSet(brokenI1, brokenI12)
	return []Row{
		{ByLSNAlone, "candidate by LSN alone", "1.5", world(twoWrites), i1},
		{CoverageOffByOne, "coverage off by one", "3.2.a", world(fiveNodes), i1},
		{UnknownCounts, "unknown position counts for coverage", "3.2.a, 5.2.f", world(twoWritesTwoCrashes), i1},
		{ReportBeforeFence, "report before the fence", "5.2.b", world(twoEpochs), i1},
		{PromiseLostUnregistered, "promise not durable and boot not registered", "1.7, 1.13", world(twoEpochs), i2},
		{OldReports, "report of an older election accepted", "5.2.g", world(threeEpochs), i1},
		{GuardsNotRechecked, "guards not checked again at apply", "2.4", world(twoEpochs), i2},
		{WinnerOutsideSet, "winner outside the set", "2.4", world(setOfOne), lost},
		{VoidDiscounted, "void timeline discounted in the choice", "5.5.e", world(fourEpochs), i1},
		{VoidAttached, "void timeline allowed to attach", "5.5.e", world(twoWrites), mixed},
		{PositionByReceived, "position by received_tli", "5.2.d", world(threeEpochs), i1},
		{TimelineParentPlusOne, "timeline = parent + 1", "5.5.a", world(threeEpochs), mixed},
		{DivergedAttached, "diverged WAL receiver attached", "5.5.c", world(twoWrites), i1},
		{RecoveringUnchecked, "attach to a recovering primary unchecked", "5.5.c", world(twoWrites), i1},
		{PromotionWithoutLease, "promotion without a lease", "5.6.a", world(threeEpochs), i2},
		{AdmittedUnflushed, "admission without the flush of the current timeline", "5.7.c", world(threeEpochs), i5},
		{SendersAndUnchecked, "pg_stat_replication as proof, and a diverged receiver", "5.7.c", world(twoWrites), i5},
		{RestartUnadmitted, "restart in place without admission", "5.7", world(twoEpochs), i5},
		{RestartWithoutLease, "restart in place without a lease", "5.8", world(twoEpochs), i2},
		{NoLeaseWait, "no lease wait", "5.3.c", world(twoEpochs), i2},
		{LeaderOnlyLease, "lease from one voter", "4.1", world(fiveNodes), i2},
		{RestartForgetsGrant, "restarted voter forgets its grant", "4.2", world(twoEpochs), i2},
		{GrantAfterFence, "grant after the fence", "4.3", world(twoEpochs), i2},
		{GrantsOfOldVoters, "grants of the old voters kept", "4.6.a", world(replacesNode), i2},
		{JointSwap, "joint swap, and a majority of the new voters alone", "4.6.b, 9.7", world(replacesNode), i2},
		{VotersConfirmedAtOnce, "second step before the barrier", "4.6.a, 9.8", world(replacesNodeLagging), i2},
		{LearnerCounted, "learner counted", "4.6.c", world(addsNode), i2},
		{NoKill, "no suspension at the end of the lease", "4.5", world(twoEpochs), i2},
		{ResumedByOneGrant, "continued by one grant", "4.5.d", world(suspends), violationSet(brokenLease)},
		{OwnFenceBeforeKill, "own fence reported before the kill", "5.2.a", world(twoEpochs), all},
		{TimeoutIsEvidence, "a time-out is evidence", "6.3", world(withEvidence), i2},
		{EvidenceOutlivesGrant, "evidence of another boot counts, and outlives a grant", "6.4", world(withEvidence), i2},
		{NoBarrier, "no barrier", "3.3.a", world(setOfOneGrows), i1},
		{NoBarrierBack, "take-back without barrier", "3.3.d", world(pairShrinks), i1},
		{PendingForSet, "pending set replaces the set for coverage", "3.3.a", world(setOfOneGrows), i1},
		{PendingIgnored, "pending set ignored by coverage", "3.3.a", world(pairShrinks), i1},
		{PendingDropped, "pending dropped by a new epoch", "3.3.b", world(pairElects), i1},
		{ListsOldD, "a new or restarted primary lists the old set", "3.3.b", world(setOfOneGrows), i1},
		{SettledUnlisted, "settled without listing it", "3.3.a", world(setOfOneGrows), i1},
		{PrimaryOutsideSet, "primary outside the new set", "3.3.c", world(pairShrinks), i1},
		{EmptyListAtStart, "empty list at start", "3.1.e", world(threeEpochs), lost},
		{IncarnationReused, "incarnation reused to grant", "1.3", world(wiped), i2},
		{OldBootAccepted, "older boot number accepted", "1.13", world(withRollback), lost},
		{FloorForgotten, "floor forgotten", "8.4", world(twoWritesTwoCrashes), i1},
		{SpareUsedAtPromotion, "spare used before admission", "5.7.e, 16.28", world(withSpares), i5},
		{SpareUsedUnconfirmed, "spare used on an earlier report", "16.4, 16.28", world(withSpares), violationSet(brokenGate)},
		{RestartAfterPowerCut, "restart in place after a power cut", "5.8", world(withReboots), i1},
		{UnlistedWithoutRaft, "stopping standby unlisted without raft", "3.4.a", world(withStops), i1},
		{DroppedWhilePrimaryStops, "standby dropped while the primary stops too", "3.4.a", world(withStops), violationSet(brokenPair)},
	}
}

// Held are mutants that break nothing, because another guard prevents the same fault in every state within the bounds. Their
// names say which guard that is.
func Held() []Row {
	safe := violationSet(brokenI1, brokenI2, brokenI5, brokenI12, brokenLease)
	return []Row{
		{PromiseNotDurable, "promise not durable: a boot is registered before it acts (1.13)", "1.7", world(twoEpochs), safe},
		{AdmittedEarly, "admission before Promoted: the lease and the flush quorum are there", "5.7.b", world(threeEpochs), safe},
		{SendersAsProof, "pg_stat_replication as proof: only prefixes are attached (5.5.c)", "5.7.c", world(threeEpochs), safe},
		{NewVotersAlone, "majority of the new voters alone: one voter per change (4.6.b)", "4.6.b", world(replacesNode), safe},
		{EvidenceOfOtherBoot, "evidence of another boot counts: a grant voids it (6.4)", "6.4", world(withEvidence), safe},
		{EvidenceKept, "evidence outlives a grant: it is of another boot (6.4)", "6.4", world(withEvidence), safe},
		{TwoMembersPerStep, "two members per step: elections need both sets (3.3.a)", "3.3.b", world(setOfOneGrows), safe},
		{ChangeDuringElection, "change during an election: Elect is checked again (2.4)", "3.3.c", world(setOfOneGrows), safe},
		{NameWithoutEpoch, "name without epoch: with k = 1 no follower diverges", "3.1.b", world(twoEpochs), safe},
	}
}

// Worlds are explored by `make model`.
func Worlds() []World {
	return []World{
		{Name: "three", Nodes: 3, Set: 7, Epochs: 3, Lag: 4, Crashes: 1, Writes: 1},
		{Name: "set of two", Nodes: 3, Set: 3, Epochs: 3, Lag: 4, Crashes: 1, Writes: 1},
		{Name: "evidence", Nodes: 3, Set: 7, Epochs: 2, Lag: 4, Crashes: 1, Writes: 1, Evidence: true},
		{Name: "suspension", Nodes: 3, Set: 7, Epochs: 2, Lag: 4, Crashes: 1, Writes: 1, Evidence: true, Suspend: true},
		{Name: "spares", Nodes: 3, Set: 7, Epochs: 2, Lag: 3, Crashes: 1, Writes: 1, Spares: true},
		{Name: "set of one grows", Nodes: 3, Set: 1, Epochs: 2, Lag: 4, Crashes: 1, Writes: 1, Changes: 1},
		{Name: "set of two changes", Nodes: 3, Set: 3, Epochs: 2, Lag: 3, Crashes: 0, Writes: 1, Changes: 1, Reverts: 1},
		{Name: "set of two changes, and a crash", Nodes: 3, Set: 3, Epochs: 2, Lag: 3, Crashes: 1, Writes: 1, Changes: 1},
		{Name: "two and a witness", Nodes: 3, Set: 3, Witness: 4, Epochs: 2, Lag: 3, Crashes: 1, Writes: 1, Changes: 1, Reverts: 1},
		{Name: "third node replaced", Nodes: 3, Set: 3, Epochs: 2, Lag: 3, Crashes: 0, Writes: 1, Wipes: 1, Conf: 1, Suspend: true},
		{Name: "volume set back", Nodes: 3, Set: 7, Epochs: 2, Lag: 3, Crashes: 2, Writes: 1, Rollbacks: 1},
		{Name: "reboots", Nodes: 3, Set: 7, Epochs: 2, Lag: 4, Crashes: 2, Writes: 2, Reboots: true},
		world(withStops),
		{Name: "five", Nodes: 5, Set: 31, Epochs: 2, Lag: 3, Crashes: 0, Writes: 1},
		{Name: "five, set of three", Nodes: 5, Set: 7, Epochs: 2, Lag: 2, Crashes: 0, Writes: 1},
	}
}

// LargeWorlds are explored by `make model-large`.
func LargeWorlds() []World {
	return []World{
		{Name: "three, two writes", Nodes: 3, Set: 7, Epochs: 3, Lag: 4, Crashes: 1, Writes: 2},
		{Name: "spares", Nodes: 3, Set: 7, Epochs: 3, Lag: 4, Crashes: 0, Writes: 1, Spares: true},
		{Name: "three, two crashes", Nodes: 3, Set: 7, Epochs: 3, Lag: 4, Crashes: 2, Writes: 1},
		{Name: "set of two", Nodes: 3, Set: 3, Epochs: 3, Lag: 4, Crashes: 2, Writes: 2},
		{Name: "set of two changes", Nodes: 3, Set: 3, Epochs: 2, Lag: 4, Crashes: 1, Writes: 1, Changes: 2, Reverts: 1},
		{Name: "two and a witness", Nodes: 3, Set: 3, Witness: 4, Epochs: 3, Lag: 4, Crashes: 1, Writes: 1, Changes: 1, Reverts: 1},
		{Name: "third node replaced", Nodes: 3, Set: 3, Epochs: 2, Lag: 4, Crashes: 1, Writes: 1, Wipes: 1, Conf: 1, Changes: 1},
		{Name: "five, set of three", Nodes: 5, Set: 7, Epochs: 2, Lag: 3, Crashes: 1, Writes: 1},
	}
}
