// SPDX-License-Identifier: Apache-2.0

package view

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// A major upgrade or a restore replaces the cluster's data. One node, the keeper, retains the old data directory as the
// way back (State.WayBack), until an operator finishes or undoes the change. Meanwhile the other nodes clone the new
// data.
//
// If the nodes with the new data are lost then, no election can end. Each remaining node reports what it has instead
// (Status.Holds), and this file turns that into advice. The durability set (State.D.Set) is the primary with its
// synchronous standbys.

// RollbackDefect returns why the keeper could not undo the last upgrade or restore, or "" if it reports no such thing.
func (v *View) RollbackDefect() string {
	b := v.State.WayBack
	if b == nil {
		return ""
	}
	if s, _ := v.StatusOf(b.Keeper); s != nil {
		if found := s.Problems.With(cluster.ProblemRollbackLost); len(found) > 0 {
			return fmt.Sprintf("%s: %s", v.State.NameOf(b.Keeper), found[0].String())
		}
	}
	return ""
}

// AwaitsSecondCopy reports whether the cluster has standbys, and none of them streams as a member of the durability set.
func (v *View) AwaitsSecondCopy() bool {
	standby := func(m cluster.Member) bool { return !m.Witness && !m.Learner && m.Inc != v.State.Primary() }
	streams := func(inc cluster.Incarnation) bool {
		s, _ := v.StatusOf(inc)
		return v.Linked(inc) && s != nil && s.Streaming && s.Known && s.Epoch == v.Epoch().Epoch
	}
	return slices.ContainsFunc(v.State.Members, standby) && !slices.ContainsFunc(v.State.D.Set, streams)
}

// OtherDataAdvice names the command that ends an election in which no reachable node has the cluster's present data, but
// one has other data (PROTOCOL 20.14). Otherwise it returns "".
func (v *View) OtherDataAdvice() string { return v.otherDataAdvice().text }

func (v *View) otherDataAdvice() advice {
	s := v.State
	if s.Phase != cluster.PhaseElecting {
		return advice{}
	}
	var away []string
	var newest *cluster.Status
	var holder cluster.NodeName
	for _, m := range s.Members {
		switch has, _ := v.StatusOf(m.Inc); {
		case m.Witness || m.Learner || m.Quarantined:
		case !v.Linked(m.Inc):
			away = append(away, string(m.Name))
		case has == nil, has.Holds == "": // it has the present data, or may have
			return advice{}
		case has.Holds != cluster.HoldsNothing && (newest == nil || has.Position.Compare(newest.Position) > 0):
			newest, holder = has, m.Name
		}
	}
	text := "no reachable node has the present data"
	if len(away) > 0 {
		text += ": start " + strings.Join(away, " and ") + ", or fix the network"
	}
	text += ". Is that data permanently lost? " + cluster.BackupsFirst + ". Otherwise"
	switch b := s.WayBack; {
	case b != nil && v.Linked(b.Keeper) && v.RollbackDefect() == "":
		return endingIn(fmt.Sprintf("%s go back to the data that %s keeps", text, s.NameOf(b.Keeper)), fmt.Sprintf("pgquorum %s --undo", b.Op()))
	case newest != nil && newest.Holds == cluster.HoldsUpgraded && s.Election.Cause == cluster.CauseUpgrade:
		return endingIn(fmt.Sprintf("%s continue with the upgraded data of %s", text, holder), "pgquorum failover")
	case newest != nil && newest.Holds == cluster.HoldsDiscontinued:
		return endingIn(fmt.Sprintf("%s continue with the data of %s, whose WAL was reset or has lost its end", text, holder), "pgquorum failover")
	case newest != nil:
		return advice{text: fmt.Sprintf("%s continue with the %s data of %s. Stop all other nodes, and run on %[3]s: pgquorum recover", text, newest.Holds, holder)}
	}
	return advice{}
}
