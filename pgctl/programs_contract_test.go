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

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// newerImage makes what looks like an image of a later Postgres: its server only prints its version, and the tools are
// there.
func (w *testCluster) newerImage() (bin string) {
	bin = filepath.Join(w.dir, "newer")
	w.must(os.MkdirAll(bin, 0o700))
	w.must(os.WriteFile(filepath.Join(bin, "postgres"), []byte("#!/bin/sh\necho postgres '(PostgreSQL)' 99.1\n"), 0o700))
	for _, tool := range []string{"psql", "pg_basebackup"} {
		w.must(os.Symlink(filepath.Join(w.bin, tool), filepath.Join(bin, tool)))
	}
	return bin
}

// TestContractNewerImage: an image that is newer than the data runs it with the binaries that the old one has saved on
// the volume. A node without data gets both from its source (PROTOCOL 20.1, 20.2).
func TestContractNewerImage(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	major, state := a.imageMajor, a.opt.StateDir
	if major < pgmajors.Oldest {
		t.Skip("13 refuses the session options of a newer image")
	}
	_, err := kit.Save(w.ctx, state, kit.Image{Bin: w.bin, Run: func(ctx context.Context, name string, args ...string) (string, error) {
		return a.runTool(ctx, toolSpec{name: name, searchPath: true, args: args})
	}})
	w.must(err)
	w.sql(a, "CREATE TABLE t AS SELECT 1 AS x")
	_, err = a.Stop(w.ctx, StopSpec{})
	w.must(err)

	w.bin = w.newerImage()
	again := func(name string, inc cluster.Incarnation) *node {
		n := w.node(name, inc)
		if n.imageMajor != 99 {
			t.Fatalf("the image is of %d", n.imageMajor)
		}
		return n
	}
	a = again("a", 0xa)
	d, err := a.Disk(w.ctx)
	if err != nil || d.Kind != Present {
		t.Fatalf("disk with a newer image: %+v, %v", d, err)
	}
	w.must(a.Start(w.ctx, StartSpec{}))
	w.runsKit(a, major)

	b := again("b", 0xb)
	w.ensureSlots(a, activeMember(0xb))
	w.must(b.Clone(w.ctx, a.source(), d.Control.SystemID, nil))
	if fsinfo.HasEntry(b.dataFile(kit.Link)) {
		t.Error("the copy has the link to the kits of its source")
	}
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.runsKit(b, major)
	w.follow(b, a, "b.e1")

	w.must(os.RemoveAll(filepath.Join(state, kit.Dir)))
	if d, err = again("a", 0xa).Disk(w.ctx); err != nil || d.Kind != Foreign || !strings.Contains(d.Why, fmt.Sprintf("start the image of %d", major)) {
		t.Errorf("without a kit: %+v, %v", d, err)
	}
}

func (w *testCluster) runsKit(n *node, major int) {
	w.t.Helper()
	exe, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", n.Pid()))
	if err != nil || !strings.HasPrefix(exe, filepath.Join(n.opt.StateDir, kit.Dir)) {
		w.t.Errorf("%s runs %s, %v", n.name, exe, err)
	}
	out := w.sql(n, "SELECT current_setting('server_version_num')::int / 10000, (SELECT x FROM t), 'x' COLLATE \"en-x-icu\" < 'y' FROM pg_timezone_names LIMIT 1")
	if fmt.Sprint(out) != fmt.Sprintf("[[%d 1 t]]", major) {
		w.t.Errorf("%s returns %v", n.name, out)
	}
}
