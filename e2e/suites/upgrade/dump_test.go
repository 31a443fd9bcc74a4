// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestUpgradePage follows docs/guides/layouts.md: from 17 to 18 by dump and restore, then a rollback.
func TestUpgradePage(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	tc := harness.StartIdleCluster(t, harness.Options{Image: harness.ImageOf(t, "17"), ShippedCaps: true})
	tc.AddNote("old")
	p := harness.NewDocShell(t, append(tc.Environ(), "NODE=pg1"))
	p.SetEnv("PRIMARY", tc.PrimaryNode())
	p.Run("dump-create")
	next := tc.NewSibling("postgres18")
	tc.Must(os.Remove(filepath.Join(tc.Hooks, "10_once.sql")))
	output := p.Run("dump-start", "pgquorum:18", harness.ImageOf(t, "18")) + p.Run("dump-restore")
	for line := range strings.Lines(output) {
		if strings.Contains(line, "ERROR:") && !strings.Contains(line, "already exists") {
			t.Errorf("the restore reports %s", line)
		}
	}
	const what = `SELECT current_setting('server_version_num')::int / 10000, (SELECT string_agg(note, ' ') FROM notes), (SELECT count(*) FROM hook),
		(SELECT count(*) FROM pg_database WHERE datname = 'second'), pg_has_role('reporter', 'writers', 'member'), obj_description('later.known'::regclass)`
	next.AwaitRedundancy()
	for _, n := range next.Nodes() {
		if got, err := next.SQL(tc.Ctx, n, what); err != nil || got != "18|old|1|1|t|not the notes" {
			t.Errorf("%s holds %s, %v", n, got, err)
		}
	}
	p.Run("dump-undo", "pgquorum:17", tc.Image)
	if got, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), what); err != nil || got != "17|old|1|1|t|not the notes" {
		t.Errorf("back on 17: %s, %v", got, err)
	}
}
