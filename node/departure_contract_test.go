// SPDX-License-Identifier: Apache-2.0

//go:build contract

package node

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/volume/departure"
)

// TestContractSpareNodeRecordsItsContainer: a standby names its container as soon as it sees the end. If that container is
// removed before the last step, the next one can then tell that it is new (PROTOCOL 23.15). Only a real container has an
// identity, so this is no unit test.
func TestContractSpareNodeRecordsItsContainer(t *testing.T) {
	own := departure.ThisContainer()
	if own == "" {
		t.Fatal("this container has no identity")
	}
	n, stateDir := newTestShell(t, nil).n, t.TempDir()
	n.opt.Agent.Self, n.opt.Postgres.StateDir = 2, stateDir
	if err := (leaving{n}).record(cluster.Demotion{Primary: 1, Left: true}, false); err != nil {
		t.Fatal(err)
	}
	r, err := departure.Load(stateDir)
	if err != nil || r == nil {
		t.Fatalf("the record is %+v: %v", r, err)
	}
	if r.Container != own {
		t.Errorf("the record names the container %q, want %q", r.Container, own)
	}
}
