// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/pgctl/hacleanup"
	"github.com/pgquorum/pgquorum/pgctl/datadir"
)

// checkRejoinComplete returns an error if the data of a former cluster member must not be used, because a rewind or clone was interrupted.
// Postgres would start on them: it does not notice that the files are of different times.
func checkRejoinComplete(pgdata string) error {
	for _, lock := range singleLockPaths(pgdata)[1:] {
		state := filepath.Dir(lock)
		plan, err := datadir.ReadPlan(state)
		if err != nil {
			return fmt.Errorf("find out whether the data in %s are whole: %w", pgdata, err)
		}
		if plan.Garbage || plan.Step == datadir.StepSwap {
			return fmt.Errorf("the data in %s are not whole: this volume was a cluster member's, and its %s was cut off (%s)\n"+
				"  use the volume of another member, or start this one in its cluster again, which ends that", pgdata, plan.Kind, filepath.Join(state, datadir.PlanFile))
		}
	}
	return nil
}

// leaveCluster prepares a member's data directory for a single server.
func leaveCluster(pgdata string, warn func(string, ...any)) {
	// Nobody reads from them any more.
	slots, err := hacleanup.DropSlots(pgdata, cluster.IsSlotName)
	switch {
	case err != nil:
		warn("warning: the replication slots of the cluster's other members stay, and Postgres keeps all WAL for them: %v", err)
	case len(slots) > 0:
		warn("this volume was a cluster member's: %d replication slots of other members are dropped, or Postgres would keep all WAL for them", len(slots))
		warn("warning: if its cluster is started again, it may overwrite what is written here; docs/way-back.md has the way to take that along")
	}
	if exists(filepath.Join(pgdata, "standby.signal")) {
		warn("warning: this volume was a standby's: the server is read-only and follows nobody; the volume of the last primary is the one to use")
	}
}
