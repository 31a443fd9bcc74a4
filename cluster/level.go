// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// Level is the newest set of rules that this program knows. It covers what Apply does, and what is written into the log
// and the state. During an update, nodes of two versions run side by side, and each log entry must have the same effect
// on all of them. So a level that has been in a release never changes: a new command, guard or field gets the next
// number, and has no effect before State.Level has reached it (PROTOCOL 2.5).
//
//	1  programs from before there were levels; they cannot run beside later ones
//	2  a node reports which program it runs: Program in Register, Member and Offer
//	3  a node that takes no part in a bootstrap reports that: Waits in Offer
//	4  a member may be a permanent read replica: Learner in Member and Offer; an operator adds and removes names: OrderName, and Names in
//	   State; an election may lose commits: Forced in Elect
//	5  the history has times: At in Command, Silent in BeginElection, and what follows from them
//	6  there is a store beside the state: Store in Command, and its part of a snapshot
//	7  data can be upgraded: Upgrade and Back in Elect, FinishUpgrade, and Replaced and WayBack in State
//	8  the cluster remembers which backups are its own: ClaimArchive, MoveArchive, and Claims and ArchiveFolder in State
//	9  ChangeConfig, RestartStep, Schedule and RotateKeys, and ConfigVersions, Restart, Scheduled and Keys in State
//	10 a replaced member may leave its place in the durability set vacant: Vacates in MemberChange; Forced and Upgrade together in Elect
//	11 a pending change of durability may end without a barrier: MergeD
//	12 the values of pg_hba.conf and pg_ident.conf in ChangeConfig hold the files that they include; Resumed, and
//	   Interruptions in State
//	13 a running cluster can be restored: CauseRestore, CauseUndoRestore, RestoredTo in Upgraded, and it and Folder in WayBack
//	14 a cluster can become a standby cluster: Demote, and Demoted in State
//	15 the only data node can be upgraded: Keeper in Elect may be the candidate
const Level = 15

// LevelOldestPeer is the level of OldestPeer, the oldest release that may run beside this program (PROTOCOL 2.5.e). A
// cluster's state may still have a lower one: for a moment after all nodes were updated together, and for as long as a
// member stays away.
const (
	LevelOldestPeer = 15
	OldestPeer      = "0.4.0"
)

// LevelUpgradeCopy is the level from which a cluster with one data node can be upgraded.
const LevelUpgradeCopy = 15

// LevelDemote is the level from which a cluster can be demoted.
const LevelDemote = 14

// LevelRestore is the level from which a running cluster can be restored.
const LevelRestore = 13

// LevelInterruptions is the level from which outages without an election are recorded.
const LevelInterruptions = 12

// LevelRuleFiles is the level from which files that pg_hba.conf or pg_ident.conf includes are replicated. An older node
// would replace its include directives by the rules.
const LevelRuleFiles = 12

// LevelPieces is the level from which an unfinished WAL segment is archived in pieces. An older node would not find them.
const LevelPieces = 13

// LevelMerge is the level from which a node can be replaced while a change of durability lacks its standbys.
const LevelMerge = 11

// LevelVacancy is the level from which a node can be replaced while no standby streams.
const LevelVacancy = 10

// LevelUpgradeAlone is the level from which a cluster can continue with a single copy of upgraded data.
const LevelUpgradeAlone = 10

// LevelConfig is the level from which the configuration is replicated, and restarts, switchovers and key rotations can
// be planned.
const LevelConfig = 9

// LevelClaims is the level from which a cluster can tell its own backups from those of a copy of its volumes.
const LevelClaims = 8

// LevelUpgrade is the level from which data can be upgraded to another major version of Postgres.
const LevelUpgrade = 7

// LevelStore is the level from which there is a store.
const LevelStore = 6

// LevelTimes is the level from which Command.At counts.
const LevelTimes = 5

// LevelLearner is the level from which a member may be a permanent learner. An older raft leader would make it a voter.
const LevelLearner = 4

// LevelForced is the level from which an operator may have a primary elected without all acknowledged commits.
const LevelForced = 4

// LevelNames is the level from which operators may add and remove names.
const LevelNames = 4

// commandLevels maps the event kind of a command or membership change to the level from which it has an effect.
// Unlisted kinds have one at every level.
var commandLevels = map[string]int{
	"order_name": LevelNames, "finish_upgrade": LevelUpgrade, "claim_archive": LevelClaims, "move_archive": LevelClaims,
	"change_config": LevelConfig, "restart": LevelConfig, "schedule": LevelConfig, "rotate_keys": LevelConfig,
	"merge_d": LevelMerge, "resumed": LevelInterruptions, "demote": LevelDemote,
}

// Program is the build that a node runs.
type Program struct {
	Level   int    `json:"level,omitempty"`   // the newest rules that it knows; zero: a program from before there were levels, which knows level 1
	Version string `json:"version,omitempty"` // informational
}

// OutdatedError means that a program does not know the rules that are in force.
type OutdatedError struct{ Runs, Needs Program }

func (e *OutdatedError) Error() string {
	return fmt.Sprintf("version %s is too old for this cluster, which was updated to version %s: start this node with the newer image",
		cmp.Or(e.Runs.Version, "unknown"), cmp.Or(e.Needs.Version, "unknown"))
}

// Meets returns an error if p does not know all the rules that needs knows.
func (p Program) Meets(needs Program) error {
	if needs.Level <= max(p.Level, 1) {
		return nil
	}
	return &OutdatedError{Runs: p, Needs: needs}
}

// CheckPeer returns an error if a node that runs p is too old for a link with this program (PROTOCOL 2.5.e).
func (p Program) CheckPeer(name NodeName) error {
	if p.Level >= LevelOldestPeer {
		return nil
	}
	return fmt.Errorf("%s runs version %s, which is too old for a rolling update: update all nodes together, or to %s first",
		name, cmp.Or(p.Version, "unknown"), OldestPeer)
}

// OutdatedMembers lists those whose last registered program does not know a level, and so keeps it out of force.
func (s *State) OutdatedMembers(level int) []Member {
	return slices.DeleteFunc(slices.Clone(s.Members), func(m Member) bool { return m.Quarantined || max(m.Level, 1) >= level })
}

// RequireLevel returns why an operator's command that needs a level is refused, or nil if that level is in force.
func (s *State) RequireLevel(level int) error {
	if s.Level >= level {
		return nil
	}
	var names []NodeName
	for _, m := range s.OutdatedMembers(level) {
		names = append(names, m.Name)
	}
	return fmt.Errorf("this needs the update of every member: start %s with the new image, on an empty volume if the old one is lost",
		cmp.Or(JoinNames(names, " and "), "all nodes"))
}

// Needs is the oldest program that may apply anything to s (PROTOCOL 2.5.c): the level in force, and, for error
// messages, the version of a member that knows this level.
func (s *State) Needs() Program {
	p := Program{Level: s.Level}
	for i := range s.Members {
		if m := &s.Members[i]; m.Level >= s.Level {
			p.Version = m.Version
		}
	}
	return p
}

// raiseLevel puts the newest level in force that every member knows. A level never goes down again (PROTOCOL 2.5.b).
// Quarantined members do not count: they take no part, and come back as new members. It returns a suffix for the
// entry's event.
func (s *State) raiseLevel(index uint64) string {
	all := math.MaxInt
	for i := range s.Members {
		if m := &s.Members[i]; !m.Quarantined {
			all = min(all, m.Level)
		}
	}
	if all <= s.Level || all == math.MaxInt {
		return ""
	}
	s.Level = all
	d := fmt.Sprintf("every member knows the rules of level %d: they are in force", all)
	s.appendHistory(DecisionRecord{Index: index, Epoch: s.Epoch().Epoch, What: "level", Detail: d})
	return "; " + d
}

// checkLevel rejects a command whose level is not in force yet, because nodes with an older program do not know it
// (PROTOCOL 2.5.a).
func (s *State) checkLevel(kind string) error {
	if need := commandLevels[kind]; s.Level < need {
		return fmt.Errorf("it requires level %d, and level %d is in force", need, s.Level)
	}
	return nil
}
