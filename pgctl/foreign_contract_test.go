// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"os"
	"testing"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// TestContractForeignPostmaster: an official image that is started on the volume of a running server replaces its pid
// file. Ours is killed at once, and does not start again while the other one may run.
func TestContractForeignPostmaster(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	if n.KillIfForeignPostmaster() {
		t.Fatal("a healthy server was killed")
	}
	pid := n.dataFile("postmaster.pid")
	w.must(os.WriteFile(pid, []byte("1\n/var/lib/postgresql/18/docker\n1798143107\n5432\n"), 0o600))
	if !n.KillIfForeignPostmaster() {
		t.Fatal("another server is not noticed")
	}
	<-n.Exits()
	w.must(n.Gone(w.ctx))
	if err := n.Start(w.ctx, StartSpec{}); err == nil || !fsinfo.HasEntry(pid) {
		t.Fatalf("it starts beside another server: %v", err)
	}
	w.must(os.Remove(pid))
	outside := func(want bool) {
		t.Helper()
		if d, err := n.Disk(w.ctx); err != nil || d.Outside != want {
			t.Errorf("somebody else has written to the data: %t, want %t (%v)", d.Outside, want, err)
		}
	}
	outside(true)
	w.must(n.Start(w.ctx, StartSpec{})) // as a node does that has the only copy
	outside(false)
}
