// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestUpgradePage follows docs/guides/upgrade.md: from 17 to 18 by dump and restore, then a rollback.
func TestUpgradePage(t *testing.T) {
	onlyVariants(t)
	tc := startIdleCluster(t, clusterOptions{project: "pgq-upgrade", port: 25401, image: imageOf("17"), shippedCaps: true})
	tc.addNote("old")
	p := newDocShell(t, append(tc.Environ(), "NODE=pg1"))
	p.setEnv("PRIMARY", tc.primary())
	p.run("dump-create")
	next, err := tc.Sibling(tc.ctx, "postgres18", "pgquorum:18")
	tc.must(err)
	t.Cleanup(func() {
		if err := next.Discard(context.Background()); err != nil {
			t.Error(err)
		}
	})
	tc.must(os.Remove(filepath.Join(tc.hooks, "10_once.sql")))
	output := p.run("dump-start") + p.run("dump-restore")
	for line := range strings.Lines(output) {
		if strings.Contains(line, "ERROR:") && !strings.Contains(line, "already exists") {
			t.Errorf("the restore reports %s", line)
		}
	}
	const what = `SELECT current_setting('server_version_num')::int / 10000, (SELECT string_agg(note, ' ') FROM notes), (SELECT count(*) FROM hook),
		(SELECT count(*) FROM pg_database WHERE datname = 'second'), pg_has_role('reporter', 'writers', 'member'), obj_description('later.known'::regclass)`
	new := *tc
	new.Stack = next
	new.waitRedundant(90 * time.Second)
	for _, n := range next.Nodes() {
		if got, err := new.sql(tc.ctx, n, what); err != nil || got != "18|old|1|1|t|not the notes" {
			t.Errorf("%s holds %s, %v", n, got, err)
		}
	}
	p.run("dump-undo")
	if got, err := tc.sql(tc.ctx, tc.primary(), what); err != nil || got != "17|old|1|1|t|not the notes" {
		t.Errorf("back on 17: %s, %v", got, err)
	}
}
