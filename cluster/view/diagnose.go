// SPDX-License-Identifier: Apache-2.0

package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// When no primary serves, an operator must learn what is missing and what brings it back. The advice names the harmless
// remedy first, and offers a command that may give up commits only for nodes that are lost for good. There are three
// cases:
//
//  1. This node does not belong with those that it reaches: its volume or its secret is the wrong one.
//  2. Raft has no majority. A member is a volume, so a node that came back with an empty or an older one does not
//     count.
//  3. Raft has a majority, but too few nodes with data are there. Each acknowledged commit is on K+1 nodes of the
//     durability set (State.D.Set), so an election must hear from all but K of them to be sure of every commit.

// QuorumAdvice tells an operator what to do when too few nodes are reachable for a majority or for synchronous commits.
// It returns "" if there are enough, or if this node has no vote.
func (v *View) QuorumAdvice() string { return v.quorumAdvice().text }

// QuorumCommand returns the command with which QuorumAdvice ends, if this node can run it now. It loses no commit
// without a confirmation.
func (v *View) QuorumCommand() string { return v.quorumAdvice().command }

type advice struct{ text, command string }

func endingIn(text, command string) advice { return advice{text + ": " + command, command} }

func (v *View) quorumAdvice() advice {
	if v.State == nil || v.Removed != "" || v.ServingPrimary() != 0 {
		return advice{}
	}
	if why := v.MismatchAdvice(); why != "" {
		return advice{text: why}
	}
	if !v.State.IsVoter(v.Self) {
		return advice{}
	}
	if me := v.State.Member(v.Self); me == nil || me.Quarantined { // its volume is not trusted, whoever else is there
		return advice{}
	}
	voters := v.State.Voters()
	needed := cluster.Majority(len(voters))
	missing := needed
	// The absent voters: those that a start may bring back, those that run with another volume, and those whose link is
	// refused.
	var away, emptied, refused []string
	stale := v.mismatched(cluster.StalePeer)
	for _, inc := range voters {
		switch m := v.State.Member(inc); {
		case v.Linked(inc):
			missing--
		case m != nil && (v.Replaced(m) || slices.Contains(stale, string(m.Name))):
			emptied = append(emptied, string(m.Name))
		case slices.Contains(v.Refusals, v.State.NameOf(inc)):
			refused = append(refused, string(v.State.NameOf(inc)))
		default:
			away = append(away, string(v.State.NameOf(inc)))
		}
	}
	if missing <= 0 {
		return cmp.Or(v.otherDataAdvice(), v.missingCopiesAdvice())
	}
	text := fmt.Sprintf("%d of %d nodes are needed; ", needed, len(voters))
	if missing > len(away) && len(refused) > 0 { // they run, and may be serving, so neither a start nor a recovery is the remedy
		return advice{text: text + "the link to " + strings.Join(refused, " and ") + " is refused: " + v.Unreached[cluster.NodeName(refused[0])]}
	}
	if len(stale) > 0 {
		text += strings.Join(stale, " and ") + " cannot help with a volume that was rolled back or copied; "
	}
	switch {
	case missing > len(away) && len(stale) > 0:
		text += "bring the last volumes of " + strings.Join(emptied, " and ") + " back"
	case missing > len(away):
		text += "the volumes of " + strings.Join(emptied, " and ") + " are new: bring the old ones back"
	case missing == len(away):
		text += "start " + strings.Join(away, " and ") + ", or fix the network"
	case missing == 1:
		text += "start " + strings.Join(away, " or ") + ", or fix the network"
	default:
		text += fmt.Sprintf("start %d of %s, or fix the network", missing, strings.Join(away, ", "))
	}
	// A recovery can also begin with the result of an unfinished upgrade, or with data that an upgrade or a restore has
	// replaced.
	hasData := v.HasData || v.Local.Holds == cluster.HoldsUpgraded || v.Local.Holds == cluster.HoldsSuperseded
	if me := v.State.Member(v.Self); hasData && len(stale) == 0 && (me == nil || !me.Learner) { // a learner cannot continue alone
		return endingIn(text+". The data of "+string(v.Name)+" is here. Check the status of the others: they may be serving. Are they permanently lost? "+cluster.BackupsFirst+". Otherwise", "pgquorum recover")
	}
	return advice{text: text}
}

// mismatched lists the nodes with this mismatch.
func (v *View) mismatched(as cluster.Mismatch) (names []string) {
	for name, m := range v.Apart {
		if m == as {
			names = append(names, string(name))
		}
	}
	slices.Sort(names)
	return names
}

// MismatchAdvice returns why this node does not belong to the reachable nodes, and the remedy. It returns "" if it
// does, or if a majority of its own cluster is reachable.
func (v *View) MismatchAdvice() string {
	if v.State == nil || v.State.HasMajority(v.Reachable()) {
		return ""
	}
	self, voters := string(v.Name), len(v.State.Voters())
	if know := v.mismatched(cluster.StaleSelf); len(know) > 0 {
		verb := " know"
		if len(know) == 1 {
			verb += "s"
		}
		return "this volume was rolled back or copied: " + strings.Join(know, " and ") + verb + " of a later start of " + self +
			". Move the volume of " + self + " aside: the node will be cloned"
	}
	if others := v.mismatched(cluster.OtherSecret); len(others) > 0 {
		return self + " has another PGQUORUM_SECRET than " + strings.Join(others, " and ") + ": give every node the same"
	}
	switch others := v.mismatched(cluster.OtherCluster); {
	case len(others) == 0:
		return ""
	case len(others) < cluster.Majority(voters): // nobody can tell which one is wrong
		return "the volumes of " + self + " and " + strings.Join(others, " and ") + " are from different clusters. Give the node with the wrong one its own " +
			"volume back, or move that one aside"
	default:
		return "this volume is from another cluster than those of " + strings.Join(others, " and ") + ". Give " + self + " its own volume back, or move that one aside"
	}
}

// missingCopiesAdvice names the data nodes that are missing although a majority is reachable, which can happen when
// witnesses vote.
func (v *View) missingCopiesAdvice() advice {
	inForce := v.missingCopiesOf(v.State.D)
	if v.State.Pending == nil || v.State.Phase != cluster.PhaseElecting {
		return inForce
	}
	// The old primary may already have acknowledged commits under the pending durability, so an election waits for both.
	return cmp.Or(inForce, v.missingCopiesOf(*v.State.Pending))
}

// missingCopiesOf is missingCopiesAdvice for one durability.
func (v *View) missingCopiesOf(d cluster.Durability) advice {
	if d.Mode != cluster.ModeQuorum && slices.ContainsFunc(d.Set, v.Linked) {
		return advice{}
	}
	var away []string
	discontinued := 0 // these nodes are reachable, but cannot show which commits were acknowledged
	for _, inc := range d.Set {
		s, _ := v.StatusOf(inc)
		switch {
		case !v.Linked(inc):
			away = append(away, string(v.State.NameOf(inc)))
		case s != nil && s.Holds == cluster.HoldsDiscontinued:
			discontinued++
		}
	}
	start := "start " + strings.Join(away, " or ") + ", or fix the network"
	switch here := len(d.Set) - len(away); {
	case v.State.Phase == cluster.PhaseElecting && len(away) > 0 && here-discontinued < len(d.Set)-d.K:
		return endingIn("the last commits may be on no other node than "+strings.Join(away, " and ")+": "+start+". Is that node permanently lost? "+
			cluster.BackupsFirst+". Otherwise", "pgquorum failover")
	case v.State.Phase == cluster.PhaseElecting && here-discontinued < len(d.Set)-d.K:
		return endingIn("the last commits may have been only on nodes whose WAL was reset or has lost its end. "+
			cluster.BackupsFirst+". Otherwise", "pgquorum failover")
	case v.State.Phase == cluster.PhasePromoted && v.Linked(v.State.Primary()) && here < d.K+1:
		return advice{text: fmt.Sprintf("each commit has to be on %d nodes with data, and %d can be reached: %s", d.K+1, here, start)}
	}
	return advice{}
}
