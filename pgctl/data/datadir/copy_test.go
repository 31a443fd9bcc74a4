// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// withLinkedParts returns a database whose WAL, one database and one tablespace are elsewhere. files tells which of its
// files a copy has.
func withLinkedParts(t *testing.T) (d *Dir, files map[string]bool) {
	t.Helper()
	root := t.TempDir()
	d = New(Options{Path: filepath.Join(root, "data"), State: root, Log: slog.New(slog.DiscardHandler)})
	d.opt.Spaces = tablespace.New(tablespace.Options{DataDir: d.opt.Path, Lost: func(string) string { return "" }})
	for _, name := range []string{"pg_wal", "base/6", "pg_tblspc/16400"} {
		elsewhere := t.TempDir()
		if err := errors.Join(os.MkdirAll(filepath.Dir(d.file(name)), 0o700), os.Symlink(elsewhere, d.file(name))); err != nil {
			t.Fatal(err)
		}
	}
	const segment = 16 << 20
	files = map[string]bool{
		"PG_VERSION": true, "global/pg_control": true, "base/5/1259": true, "base/5/16385.1": true, "base/6/16386": true, "pg_tde/keys": true,
		"pg_tblspc/16400/PG_17_1/5/16401": true, "pg_wal/00000002.history": true, "pg_wal/" + wal.SegmentName(0, segment, segment): true,
		"pg_wal/" + wal.SegmentName(0, 2*segment, segment): false, "pg_replslot/a/state": false, "base/pgsql_tmp/x": false, "pg_tblspc/16400/PG_15_1/5/1": false,
	}
	for name := range files {
		text := []byte("17\n")
		if name == "global/pg_control" {
			text = pgtest.ControlFile(uint32(wal.StateShutDown))
		}
		if err := errors.Join(os.MkdirAll(filepath.Dir(d.file(name)), 0o700), os.WriteFile(d.file(name), text, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return d, files
}

// TestCopySharesNothing: neither pg_upgrade nor the deletion of the copy can reach a file of the original.
func TestCopySharesNothing(t *testing.T) {
	d, files := withLinkedParts(t)
	path, upgraded := d.opt.Path+".copy", t.TempDir()
	var done, total int64
	if err := d.CopyAt(path).Make(t.Context(), func(n, of int64) { done, total = n, of }); err != nil || done == 0 || done != total {
		t.Fatalf("%d of %d bytes, %v", done, total, err)
	}
	for name, want := range files {
		original, _ := os.Stat(d.file(name))
		copied, err := os.Stat(filepath.Join(path, name))
		switch {
		case (err == nil) != want:
			t.Errorf("%s should be copied: %t; %v", name, want, err)
		case want && (os.SameFile(original, copied) || original.Size() != copied.Size()):
			t.Errorf("%s is no copy", name)
		}
	}
	location, err := os.Readlink(filepath.Join(path, "pg_tblspc/16400"))
	if err := errors.Join(err, d.CopyAt(path).MoveExtensionData(upgraded), d.Destroy(path)); err != nil {
		t.Fatal(err)
	}
	if fsinfo.HasEntry(location) || !fsinfo.HasEntry(filepath.Join(upgraded, "pg_tde/keys")) {
		t.Errorf("%s is left, or the extension's files have not moved", location)
	}
	for name := range files {
		if !fsinfo.HasEntry(d.file(name)) {
			t.Errorf("the original has lost %s", name)
		}
	}
}

// TestCopyFails: a copy that lacks files never counts as complete.
func TestCopyFails(t *testing.T) {
	d, _ := withLinkedParts(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if err := d.CopyAt(d.opt.Path+".a").Make(ctx, func(int64, int64) { cancel() }); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: %v", err)
	}
	if err := os.Symlink("gone", d.file("base/7")); err != nil {
		t.Fatal(err)
	}
	if err := d.CopyAt(d.opt.Path+".b").Make(t.Context(), func(int64, int64) {}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("with a dangling link: %v", err)
	}
}

// TestCopyNeedsSpace: the catalogs count twice, and the refusal says how much is missing.
func TestCopyNeedsSpace(t *testing.T) {
	d, _ := withLinkedParts(t)
	const mb = 1 << 20
	for _, name := range []string{"base/5/1259", "base/5/2613", "base/5/16385", "pg_tblspc/16400/PG_17_1/5/16401", "base/pgsql_tmp/x"} {
		if err := durable.Reserve(t.Context(), d.file(name+"_fsm"), 4*mb); err != nil {
			t.Fatal(err)
		}
	}
	needs, err := d.CopyAt(d.opt.Path + ".copy").measure()
	if err != nil || len(needs) != 1 {
		t.Fatalf("%d file systems, %v", len(needs), err)
	}
	for _, need := range needs {
		if need.copied/mb != 16 || need.rebuilt/mb != 4 {
			t.Errorf("%+v", need)
		}
		if err := need.check(cluster.CloneReserve + 21*mb); err != nil {
			t.Error(err)
		}
		if err := need.check(cluster.CloneReserve); err == nil || !strings.Contains(err.Error(), "or free 20 MB") {
			t.Errorf("the refusal is %v", err)
		}
	}
}
