// SPDX-License-Identifier: Apache-2.0

package view

import (
	"fmt"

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
