// SPDX-License-Identifier: Apache-2.0

package view

import (
	"fmt"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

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
