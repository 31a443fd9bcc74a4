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

// TestUpgradePage does what docs/dump.md says: from 17 to 18 by dump and restore, and back to what was before.
func TestUpgradePage(t *testing.T) {
	onlyVariants(t)
	w := quietWorld(t, setup{project: "pgq-upgrade", port: 25401, image: imageOf("17"), page: true})
	w.write("old")
	p := openPage(t, "dump.md", w.Environ())
	p.set("PRIMARY", w.primary())
	p.next("pg_dumpall")
	next, err := w.Sibling(w.ctx, "postgres18", "pgquorum:18")
	w.must(err)
	t.Cleanup(func() {
		if err := next.Discard(context.Background()); err != nil {
			t.Error(err)
		}
	})
	w.must(os.Remove(filepath.Join(w.hooks, "10_once.sql")))
	said := p.next("health --ready")
	for line := range strings.Lines(said) {
		if strings.Contains(line, "ERROR:") && !strings.Contains(line, "already exists") {
			t.Errorf("the restore says %s", line)
		}
	}
	const what = `SELECT current_setting('server_version_num')::int / 10000, (SELECT string_agg(note, ' ') FROM notes), (SELECT count(*) FROM hook),
		(SELECT count(*) FROM pg_database WHERE datname = 'second'), pg_has_role('reporter', 'writers', 'member'), obj_description('later.known'::regclass)`
	new := *w
	new.Stack = next
	new.redundant(90 * time.Second)
	for _, n := range next.Nodes() {
		if got, err := new.sql(w.ctx, n, what); err != nil || got != "18|old|1|1|t|not the notes" {
			t.Errorf("%s holds %s, %v", n, got, err)
		}
	}
	p.next("down")
	if got, err := w.sql(w.ctx, w.primary(), what); err != nil || got != "17|old|1|1|t|not the notes" {
		t.Errorf("back on 17: %s, %v", got, err)
	}
}
