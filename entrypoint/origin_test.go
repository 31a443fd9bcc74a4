// SPDX-License-Identifier: Apache-2.0

package main

import (
	"log/slog"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestGuardedVolumeFormsNoEmptyCluster(t *testing.T) {
	dir := t.TempDir()
	plan := func(restore string) *member {
		m := &member{dataDir: dir + "/cluster/data", log: slog.New(slog.DiscardHandler)}
		m.cfg.Restore = restore
		m.planOrigin(dir)
		return m
	}
	if m := plan(""); m.old.Missing != "" || m.old.Guard() != nil {
		t.Fatalf("a new project: %+v", m.old)
	}
	if plan("").old.Missing == "" || plan("latest").old.Missing != "" {
		t.Error("once the data is gone, only a restore may form a cluster")
	}
	spare := &member{dataDir: dir + "/cluster/data", lastEnd: &cluster.Demotion{}}
	spare.planOrigin(dir)
	if spare.old.Missing != "" {
		t.Errorf("after a departure to another node: %s", spare.old.Missing)
	}
}
