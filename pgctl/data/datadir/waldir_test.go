// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// TestCloneUsesWALDir: a clone's WAL moves to the separate directory, from every state that a crash can leave. The replaced
// database keeps its own, and WAL that is not this node's is never touched.
func TestCloneUsesWALDir(t *testing.T) {
	oldWAL, newWAL := files{"old": "old", "archive_status/old": "old"}, files{"new": "new", "archive_status/new": "new"}
	claim := files{walClaimFile: "-> pg1"}
	for name, c := range map[string]struct {
		linked       bool // the old database has its WAL there
		before, want files
	}{
		"empty":                  {false, files{"lost+found/x": "x"}, newWAL.with(files{"lost+found/x": "x"})},
		"in use":                 {true, oldWAL, newWAL},
		"crash after the claim":  {true, oldWAL.with(claim), newWAL},
		"crash during the copy":  {false, claim.with(files{"new": "n", "old": "old"}), newWAL},
		"another node's":         {false, files{"theirs": "x"}, files{"theirs": "x"}},
		"another node moves now": {false, files{walClaimFile: "-> pg2"}, files{walClaimFile: "-> pg2"}},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			var log strings.Builder
			d := New(Options{Path: root + "/data", State: root, WALDir: root + "/wal", Node: "pg1", Log: slog.New(slog.NewTextHandler(&log, nil))})
			old := database("old")
			if c.linked {
				delete(old, "pg_wal/old")
				delete(old, "pg_wal/archive_status/old")
				old[walDir] = "-> " + d.opt.WALDir
			}
			plan := Plan{Kind: PlanClone, Step: StepSwap, Intact: true, Clone: root + "/clone", Old: root + "/old"}
			old.write(t, d.opt.Path)
			database("new").write(t, plan.Clone)
			c.before.write(t, d.opt.WALDir)
			for range 2 { // as after a crash before the plan's last step is written
				if err := d.Swap(plan); err != nil {
					t.Fatal(err)
				}
				plan.Step = StepMoveIn
			}
			c.want.assertIn(t, d.opt.WALDir)
			oldWAL.assertIn(t, filepath.Join(plan.Old, walDir))
			moved := c.want["new"] != ""
			if isLink(d.file(walDir)) != moved || strings.Contains(log.String(), "the wal stays") == moved || read(t, d.WALDir())["new"] != "new" {
				t.Errorf("the WAL is in %s; logged: %s", d.WALDir(), &log)
			}
			if fsinfo.HasEntry(d.file(otherWAL)) || fsinfo.HasEntry(filepath.Join(plan.Old, otherWAL)) {
				t.Error("a leftover remains")
			}
		})
	}
}
