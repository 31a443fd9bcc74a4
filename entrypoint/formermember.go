// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/data/hacleanup"
)

// A standalone server may be started on a volume that was a cluster member's. This file deals with what the cluster has
// left there: replication slots, and perhaps the plan, a journal in the member's state directory, of an unfinished
// rewind or clone.

// checkRejoinComplete returns an error if a rewind or clone of a former member's data was interrupted. Postgres would
// start on it without noticing that it is inconsistent.
func checkRejoinComplete(pgdata string) error {
	for _, lock := range singleLockPaths(pgdata)[1:] { // all but the first are in a member's state directory
		state := filepath.Dir(lock)
		plan, err := datadir.ReadPlan(state)
		if err != nil {
			return fmt.Errorf("check whether the data in %s is consistent: %w", pgdata, err)
		}
		if plan.Garbage || plan.Step == datadir.StepSwap {
			return fmt.Errorf("the data in %s is inconsistent: this volume was a cluster member's, and its %s was interrupted (%s)\n"+
				"  use the volume of another member, or start this one in its cluster again, which completes it", pgdata, plan.Kind, filepath.Join(state, datadir.PlanFile))
		}
	}
	return nil
}

// leaveCluster prepares a member's data directory for a standalone server.
func leaveCluster(pgdata string, warn func(string, ...any)) {
	// The members' slots have no consumers any more.
	slots, err := hacleanup.DropSlots(pgdata, cluster.IsSlotName)
	switch {
	case err != nil:
		warn("warning: the replication slots of the cluster's other members stay, and Postgres keeps all WAL for them: %v", err)
	case len(slots) > 0:
		warn("this volume was a cluster member's: %d replication slots of other members are dropped, or Postgres would keep all WAL for them", len(slots))
		warn("warning: if its cluster is started again, it may overwrite what is written here; docs/guides/swap.md#leave-a-cluster explains how to keep it")
	}
	if fsinfo.HasEntry(filepath.Join(pgdata, "standby.signal")) {
		warn("warning: this volume was a standby's: the server is read-only and has no upstream; use the volume of the last primary")
	}
}
