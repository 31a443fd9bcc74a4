// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/agent/form"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// CollationMismatch always reports a mismatch.
func (p *fakePG) CollationMismatch(context.Context, string) (string, error) {
	return "shop has 1, here it is 2", p.record("compare")
}

func (p *fakePG) MissingLibraries(string) string { return p.missingLibraries }

// Collations are compared once, and again after a server has run on the data. Those of a base backup cannot be read.
func TestAdoptionBlocker(t *testing.T) {
	dir := t.TempDir()
	control := filepath.Join(dir, "global", "pg_control")
	if err := os.Mkdir(filepath.Dir(control), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(control, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	pg := &fakePG{}
	n := &node{pg: pg, opt: Options{Old: ExistingData{Adopt: dir, Sound: func() error { return nil }}}}
	for range 2 {
		if n.adoptionBlocker(t.Context()) == "" || len(pg.calls) != 1 {
			t.Fatalf("data with other collations is offered, or compared again: %q", pg.calls)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "backup_label"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if why := n.adoptionBlocker(t.Context()); why != "" || len(pg.calls) != 1 {
		t.Fatalf("a base backup is not offered: %s, %q", why, pg.calls)
	}
	pg.missingLibraries = "timescaledb"
	if why := n.adoptionBlocker(t.Context()); !strings.Contains(why, "needs a library that this image does not have: timescaledb") {
		t.Fatalf("data on which Postgres would not start is offered: %q", why)
	}
}

// Data that is already in place is checked again before the cluster begins with it: its old container may have
// restarted while the node waited for its peers.
func TestDataInPlaceIsRechecked(t *testing.T) {
	n := newTestShell(t, &fakePG{}).n
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	n.opt.Old = ExistingData{Adopt: n.opt.Postgres.DataDir, Sound: func() error { return errors.New("a server runs on it") }}
	if !n.adopt(ctx, true) {
		t.Error("a cluster begins with data on which another server runs")
	}
	if n.adopt(ctx, false) {
		t.Error("a node that joins a cluster waits for data that is not needed")
	}
	n.opt.Old.Sound = func() error { return nil }
	if n.adopt(ctx, true) {
		t.Error("a cluster does not begin with valid data")
	}
}

// TestOtherDataDoNotJoin: a volume that had joined could no longer bootstrap its own cluster.
func TestOtherDataDoNotJoin(t *testing.T) {
	n := newTestShell(t, &fakePG{}).n
	n.opt.Old.Adopt = n.opt.Postgres.DataDir
	for system, joins := range map[cluster.SystemID]bool{0: true, 7: true, 8: false} {
		if why := n.joinBlocker(&form.Formation{System: system}, cluster.Offer{System: 7}); (why == "") != joins {
			t.Errorf("a cluster of system %d: %q", system, why)
		}
	}
}

// TestRecoveredIsNotNew: the data of a recovered cluster skips the adoption checks, because it may be a standby's.
func TestRecoveredIsNotNew(t *testing.T) {
	for phase, want := range map[cluster.Phase]bool{cluster.PhaseBlank: true, cluster.PhaseElecting: false} {
		s := cluster.State{Level: 1, ClusterID: "ours", Phase: phase}
		if g := (genesisFile{State: s.Encode()}); g.isNewCluster() != want {
			t.Errorf("%s: %v", phase, !want)
		}
	}
}

// TestNoAdviceForUnsafeChecksums: doctor repeats why the adoption went without checksums.
func TestNoAdviceForUnsafeChecksums(t *testing.T) {
	dir := t.TempDir()
	pgtest.WritePageFormat(t, dir, 1)
	pgtest.Overwrite(t, filepath.Join(dir, "pgquorum.adopted"), 0, []byte(`{"no_checksums": "a file is encrypted"}`))
	if text := checkPageFormat(dir)[0].Text; !strings.Contains(text, "a file is encrypted") || strings.Contains(text, "#enable-checksums") {
		t.Error(text)
	}
}
