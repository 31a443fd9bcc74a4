// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
)

// TestContractTablespaces: both nodes see the same paths here, which is the worst case: the standby can reach every
// directory that the primary uses (PROTOCOL 8.7).
func TestContractTablespaces(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.ensureSlots(a, activeMember(b.inc))
	d, err := a.Disk(w.ctx)
	w.must(err)
	one, two, three := w.tablespace(a, "one"), filepath.Join(w.dir, "two=2"), filepath.Join(w.dir, "three")
	seen := w.inspectTablespaces(a)
	if seen != (tablespace.Inspection{}) {
		t.Errorf("the primary's own tablespace: %+v", seen)
	}

	// A clone finds the directory of the source, full, and another that is empty.
	w.must(b.Clone(w.ctx, a.source(), d.Control.SystemID, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	w.must(b.ConfirmStreaming())
	w.rows(b, "one")
	copies, err := tablespace.Links(b.opt.DataDir)
	if err != nil || len(copies) != 1 || copies[0].Path == one || filepath.Dir(copies[0].Path) != filepath.Dir(b.opt.DataDir) {
		t.Errorf("the copy's tablespaces are %v, %v", copies, err)
	}

	// What the standby replays into is the primary's own directory.
	w.tablespace(a, "two=2")
	w.inspectTablespaces(a)
	w.waitFor("the standby must stop", func() bool { return w.inspectTablespaces(b).Unfit })
	if seen := w.inspectTablespaces(b); !strings.Contains(seen.Defect, "a uses the same directory "+two) {
		t.Errorf("%+v", seen)
	}
	w.must(b.Kill())
	w.must(b.Gone(w.ctx))
	if p := b.Position(w.ctx); !p.Known {
		t.Error(p.Why)
	}
	if err := b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}); err == nil || b.Running() {
		t.Errorf("it starts on another node's files: %v", err)
	}
	w.must(b.Clone(w.ctx, a.source(), d.Control.SystemID, nil))
	if _, err := os.Stat(copies[0].Path); err != nil {
		t.Errorf("the old copy was deleted before the new one streams: %v", err)
	}
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	w.must(b.ConfirmStreaming())
	if _, err := os.Stat(copies[0].Path); err == nil {
		t.Error("the tablespace of the replaced directory stays for ever")
	}
	w.rows(b, "one")
	w.rows(b, "two=2")
	w.rows(a, "two=2")

	w.missingDirectory(a, b, three)
	w.sql(a, `DROP TABLE "t_three"`)
	_, err = a.execFresh(w.ctx, "test", "DROP TABLESPACE three")
	w.must(err)
	w.waitFor("the directory is empty again", func() bool {
		w.inspectTablespaces(b)
		left, err := os.ReadDir(three)
		return err == nil && len(left) == 0
	})
}

// missingDirectory: the record of a tablespace reaches a standby that has no such directory.
func (w *testCluster) missingDirectory(a, b *node, path string) {
	_, err := b.Stop(w.ctx, StopSpec{})
	w.must(err)
	w.tablespace(a, "three")
	_, err = a.Stop(w.ctx, StopSpec{})
	w.must(err)
	links, err := tablespace.Links(a.opt.DataDir)
	w.must(err)
	w.must(os.Rename(path, path+".a"))
	for _, l := range links {
		if l.Path == path {
			link := a.dataFile(fmt.Sprintf("pg_tblspc/%d", l.OID))
			w.must(os.Remove(link))
			w.must(os.Symlink(path+".a", link))
		}
	}
	w.must(a.Start(w.ctx, StartSpec{}))
	b.Position(w.ctx)
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.must(b.SetUpstream("127.0.0.1", a.port, "b.e1"))
	select {
	case e := <-b.Exits():
		if !strings.Contains(e.Error(), path) {
			w.t.Errorf("it exited for another reason: %v", e)
		}
	case <-time.After(20 * time.Second):
		w.t.Fatal("the standby does not fail on the missing directory")
	}
	b.Position(w.ctx)
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	w.rows(b, "three")
}

// tablespace makes one on the primary, with a table of a thousand rows.
func (w *testCluster) tablespace(n *node, name string) string {
	w.t.Helper()
	dir := filepath.Join(w.dir, name)
	w.must(os.Mkdir(dir, 0o700))
	_, err := n.execFresh(w.ctx, "test", fmt.Sprintf(`CREATE TABLESPACE "%s" LOCATION '%s'`, name, dir))
	w.must(err)
	w.sql(n, fmt.Sprintf(`CREATE TABLE "t_%s" TABLESPACE "%s" AS SELECT g FROM generate_series(1, 1000) g`, name, name))
	return dir
}

func (w *testCluster) rows(n *node, name string) {
	w.t.Helper()
	w.waitFor(n.name+" has the rows of "+name, func() bool {
		rows, err := n.execFresh(w.ctx, "test", fmt.Sprintf(`SELECT count(*) FROM public."t_%s"`, name))
		return err == nil && rows[0][0] == "1000"
	})
}

func (w *testCluster) inspectTablespaces(n *node) tablespace.Inspection {
	w.t.Helper()
	seen, err := n.tablespaces.Inspect()
	w.must(err)
	return seen
}

// TestContractRestoredTablespace: a restore leaves no tablespace inside the data directory, because no standby would
// start with it. Nor does a subscription run.
func TestContractRestoredTablespace(t *testing.T) {
	w := newTestCluster(t)
	old, a := w.initPrimary("old", 0xc), w.node("a", 0xa)
	c := w.connectAs(old, "postgres", "postgres", "")
	for _, sql := range []string{"SET allow_in_place_tablespaces = on", "CREATE TABLESPACE late LOCATION ''", "CREATE TABLE t TABLESPACE late AS SELECT 7 AS n",
		"CREATE SUBSCRIPTION s CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false)", "ALTER SUBSCRIPTION s ENABLE"} {
		w.exec(c, sql)
	}
	_, err := old.Stop(w.ctx, StopSpec{})
	w.must(err)
	w.must(a.Restore(w.ctx, func(_ context.Context, dir string, _ func(uint32, string) (string, error)) ([]string, func() error, error) {
		return nil, func() error { return nil }, os.CopyFS(dir, os.DirFS(old.opt.DataDir))
	}))
	w.must(a.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	if got := w.sql(a, "SELECT n, subenabled FROM public.t, pg_subscription"); got[0][0] != "7" || got[0][1] != "f" {
		t.Errorf("table row and subenabled: %q", got)
	}
}
