// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// TestResumeInstall: a swap that a disk error has ended between its two renames is completed without a restart.
func TestResumeInstall(t *testing.T) {
	dir := t.TempDir()
	p := withDataDir(dir)
	p.dir = datadir.New(datadir.Options{Path: p.opt.DataDir, State: dir, Log: p.opt.Log})
	plan := datadir.Plan{Kind: datadir.PlanClone, Step: datadir.StepSwap, Apart: true, Intact: true, Clone: p.opt.DataDir + ".new", Old: p.opt.DataDir + ".way-back-1"}
	for name, text := range map[string][]byte{plan.Old + "/PG_VERSION": []byte("17\n"), plan.Clone + "/global/pg_control": pgtest.ControlFile(5)} {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.dir.SetPlan(plan); err != nil {
		t.Fatal(err)
	}
	for range 2 { // then nothing is left to do
		if err := p.ResumeInstall(); err != nil || !fsinfo.HasEntry(p.dataFile("global/pg_control")) || fsinfo.HasEntry(plan.Clone) {
			t.Fatalf("the upgraded data is not in place: %v", err)
		}
	}
}
