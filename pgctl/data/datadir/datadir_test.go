// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// cloned leaves the state after a clone's swap: the old directory aside, and a plan that records it.
func cloned(t *testing.T, d *Dir, name string, empty bool, older ...string) {
	t.Helper()
	old := d.opt.Path + "." + name
	for _, dir := range append(older, old) {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if !empty {
			if err := os.WriteFile(filepath.Join(dir, "PG_VERSION"), []byte("18\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := d.SetPlan(Plan{Kind: PlanClone, Step: StepSwapped, Old: old, Older: older}); err != nil {
		t.Fatal(err)
	}
	if err := d.ConfirmStreaming(); err != nil {
		t.Fatal(err)
	}
	if plan, err := d.Plan(); err != nil || plan.Kind != "" {
		t.Fatalf("the plan was not removed: %+v, %v", plan, err)
	}
}

func siblingDirs(t *testing.T, d *Dir) []string {
	t.Helper()
	found, err := filepath.Glob(d.opt.Path + ".*")
	if err != nil {
		t.Fatal(err)
	}
	for i, f := range found {
		found[i] = filepath.Base(f)
	}
	return found
}

func TestReplacedDirectoriesAreKept(t *testing.T) {
	for keep, want := range map[int][]string{
		0: {"data.old-77"},
		1: {"data.old-1", "data.old-77"},
		2: {"data.old-1", "data.old-2", "data.old-77"},
		9: {"data.old-0", "data.old-1", "data.old-2", "data.old-3", "data.old-77"},
	} {
		dir := t.TempDir()
		d := New(Options{Path: filepath.Join(dir, "data"), State: dir, KeepOld: keep, Log: slog.New(slog.DiscardHandler)})
		if err := os.Mkdir(d.opt.Path+".old-77", 0o700); err != nil { // an operator's directory, not in kept.json
			t.Fatal(err)
		}
		cloned(t, d, "old-3", false, d.opt.Path+".old-0")
		cloned(t, d, "old-2", false)
		cloned(t, d, "old-4", true) // a wiped volume: nothing to keep
		cloned(t, d, "old-1", false)
		if got := siblingDirs(t, d); !slices.Equal(got, want) {
			t.Errorf("keep %d: %v, want %v", keep, got, want)
		}
		// The next clone needs the disk space of those that it would displace.
		if err := d.PruneReplaced(); err != nil {
			t.Fatal(err)
		}
		if got := siblingDirs(t, d); keep > 0 && keep < 9 && len(got) != len(want)-1 {
			t.Errorf("keep %d: before the next clone there are %v", keep, got)
		}
	}
}

// TestOriginalIsKept: copies that never streamed do not push out the data that the first of them replaced.
func TestOriginalIsKept(t *testing.T) {
	dir := t.TempDir()
	d := New(Options{Path: filepath.Join(dir, "data"), State: dir, KeepOld: 1, Log: slog.New(slog.DiscardHandler)})
	cloned(t, d, "old-3", false, d.opt.Path+".old-1", d.opt.Path+".old-2")
	if got := siblingDirs(t, d); !slices.Equal(got, []string{"data.old-1", "data.old-3"}) {
		t.Errorf("kept: %v", got)
	}
}

// TestOldDirectoryStays: the replaced directory stays aside until the clone streams, even if ConfirmStreaming is called
// too early (PROTOCOL 8.5).
func TestOldDirectoryStays(t *testing.T) {
	dir := t.TempDir()
	d := New(Options{Path: filepath.Join(dir, "data"), State: dir, Log: slog.New(slog.DiscardHandler)})
	plan := Plan{Kind: PlanClone, Step: StepSwap, Clone: d.opt.Path + ".clone-1", Old: d.opt.Path + ".old-1"}
	for path, text := range map[string]string{d.opt.Path: "old", plan.Clone: "new"} {
		if err := os.MkdirAll(path, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(path, "PG_VERSION"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	check := func(after, path, want string) {
		t.Helper()
		if text, err := os.ReadFile(filepath.Join(path, "PG_VERSION")); string(text) != want {
			t.Errorf("%s: %s holds %q: %v", after, filepath.Base(path), text, err)
		}
	}
	if err := d.SetPlan(plan); err != nil {
		t.Fatal(err)
	}
	if err := d.Swap(plan); !errors.Is(err, fs.ErrNotExist) { // there is no control file, which comes last
		t.Fatal(err)
	}
	check("swapped", d.opt.Path, "new")
	check("swapped", plan.Old, "old")
	if err := d.ConfirmStreaming(); err != nil { // of a swap that is not recorded as complete
		t.Fatal(err)
	}
	check("confirmed too early", plan.Old, "old")
	plan.Step = StepSwapped
	if err := d.SetPlan(plan); err != nil {
		t.Fatal(err)
	}
	if err := d.Recover(); err != nil {
		t.Fatal(err)
	}
	check("started again", plan.Old, "old")
	if err := d.ConfirmStreaming(); err != nil || fsinfo.HasEntry(plan.Old) {
		t.Errorf("the old directory is never deleted: %v", err)
	}
}

// A swap interrupted between its two renames is completed, although startup has recreated the data directory.
func TestInterruptedSwap(t *testing.T) {
	d, plan := recoverMidSwap(t, Plan{})
	if !fsinfo.HasEntry(d.file("global/pg_control")) || !fsinfo.HasEntry(plan.Old+"/PG_VERSION") {
		t.Error("the copy is not in place, or what it replaced is gone")
	}
}

// TestRollbackCopySurvivesCrash: the rollback copy of an upgrade is still recorded as such after a crash during the
// swap.
func TestRollbackCopySurvivesCrash(t *testing.T) {
	d, plan := recoverMidSwap(t, Plan{Apart: true, Was: &cluster.Upgraded{}})
	o, err := d.Alternate()
	if left, e := d.Plan(); err != nil || e != nil || o.Path != plan.Old || left.Kind != "" {
		t.Errorf("the other directory is %+v (%v), and the plan %+v (%v)", o, err, left, e)
	}
	d, plan = recoverMidSwap(t, Plan{Apart: true})
	if o, err := d.Alternate(); err != nil || o.Path != "" || fsinfo.HasEntry(plan.Old) {
		t.Errorf("the replaced directory was not deleted: %+v, %v", o, err)
	}
}

// TestFullDiskAtStart: an unchanged plan is not rewritten, because the disk may be full.
func TestFullDiskAtStart(t *testing.T) {
	dir := t.TempDir()
	d := New(Options{Path: filepath.Join(dir, "data"), State: dir, Log: slog.New(slog.DiscardHandler)})
	if err := d.SetPlan(Plan{Kind: PlanRewind, Step: StepRewind, Garbage: true}); err != nil {
		t.Fatal(err)
	}
	before, err := os.Stat(d.stateFile(PlanFile))
	if err = errors.Join(err, d.Recover()); err != nil {
		t.Fatal(err)
	}
	if after, err := os.Stat(d.stateFile(PlanFile)); err != nil || !os.SameFile(before, after) {
		t.Errorf("the plan was written again (%v)", err)
	}
}

// recoverMidSwap starts again after the first of the two renames of a swap.
func recoverMidSwap(t *testing.T, plan Plan) (*Dir, Plan) {
	t.Helper()
	dir := t.TempDir()
	d := New(Options{Path: filepath.Join(dir, "data"), State: dir, Log: slog.New(slog.DiscardHandler)})
	plan.Kind, plan.Step, plan.Clone, plan.Old = PlanClone, StepSwap, d.opt.Path+".clone-1", d.opt.Path+".old-1"
	for name, text := range map[string][]byte{
		plan.Old + "/PG_VERSION": []byte("18\n"), plan.Clone + "/global/pg_control": pgtest.ControlFile(5), d.opt.Path + "/": nil,
	} {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if text == nil {
			continue
		}
		if err := os.WriteFile(name, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.SetPlan(plan); err != nil {
		t.Fatal(err)
	}
	if err := d.Recover(); err != nil {
		t.Fatal(err)
	}
	return d, plan
}

// writeSegment writes the beginning of a WAL segment.
func writeSegment(t *testing.T, d *Dir, start cluster.LSN, size uint32) {
	t.Helper()
	head := binary.LittleEndian.AppendUint64(make([]byte, 8), uint64(start))
	if err := os.WriteFile(d.file("pg_wal/"+wal.SegmentName(1, start, size)), head, 0o600); err != nil {
		t.Fatal(err)
	}
}

// Diverged WAL is saved for operators, but bounded, or it would fill the volume.
func TestSavedWALIsBounded(t *testing.T) {
	dir := t.TempDir()
	d := New(Options{Path: filepath.Join(dir, "data"), State: dir, Log: slog.New(slog.DiscardHandler)})
	c := wal.Control{CheckpointTimeline: 1, WALSegmentSize: 16 << 20}
	if err := os.MkdirAll(d.file("pg_wal"), 0o700); err != nil {
		t.Fatal(err)
	}
	writeSegment(t, d, 1<<30, 16<<20)
	var want []string
	for i := range maxRewinds + 3 {
		fork := cluster.LSN(1<<20 + i)
		if _, err := d.SaveDiverged(c, fork); err != nil {
			t.Fatal(err)
		}
		name := d.stateFile(fmt.Sprintf("diverged/1-%X", uint64(fork)))
		at := time.Unix(int64(1e9+i), 0) // timestamps may be coarser than this test's duration
		if err := os.Chtimes(name, at, at); err != nil {
			t.Fatal(err)
		}
		if i >= 3 {
			want = append(want, name)
		}
	}
	if got, err := filepath.Glob(d.stateFile("diverged/*")); err != nil || !slices.Equal(got, want) {
		t.Errorf("%q are kept, want %q", got, want)
	}
}

// With small segments as much WAL is kept as with large ones.
func TestSavedWALIsCountedInBytes(t *testing.T) {
	dir := t.TempDir()
	d := New(Options{Path: filepath.Join(dir, "data"), State: dir, Log: slog.New(slog.DiscardHandler)})
	const segment, more = 64 << 20, 2
	if err := os.MkdirAll(d.file("pg_wal"), 0o700); err != nil {
		t.Fatal(err)
	}
	for i := range maxSaved/segment + more {
		writeSegment(t, d, cluster.LSN(1+i)*segment, segment)
	}
	later := wal.SegmentName(1, 100*segment, segment) // a recycled segment
	if err := os.Link(d.file("pg_wal/"+wal.SegmentName(1, segment, segment)), d.file("pg_wal/"+later)); err != nil {
		t.Fatal(err)
	}
	if left, err := d.SaveDiverged(wal.Control{CheckpointTimeline: 1, WALSegmentSize: segment}, segment); err != nil || left != more {
		t.Fatalf("%d segments are left out: %v", left, err)
	}
	if got, err := filepath.Glob(d.stateFile("diverged/*/*")); err != nil || len(got) != maxSaved/segment {
		t.Errorf("%q are kept: %v", got, err)
	}
}

// An unreadable clone must not pass for one already swapped in: a partly rewound directory would count as complete.
func TestSwapWithUnreadableClone(t *testing.T) {
	dir := t.TempDir()
	d := New(Options{Path: filepath.Join(dir, "data"), State: dir, Log: slog.New(slog.DiscardHandler)})
	if err := os.MkdirAll(d.file("global"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(d.file("global/pg_control"), pgtest.ControlFile(5), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("loop", filepath.Join(dir, "loop")); err != nil {
		t.Fatal(err)
	}
	if err := d.SetPlan(Plan{Kind: PlanClone, Step: StepSwap, Garbage: true, Clone: filepath.Join(dir, "loop", "clone")}); err != nil {
		t.Fatal(err)
	}
	if err := d.Recover(); err == nil {
		t.Error("no error")
	}
	if plan, err := d.Plan(); err != nil || !plan.Garbage {
		t.Errorf("the data directory counts as intact: %+v, %v", plan, err)
	}
}

// TestInterruptedRestore: the copies of tablespaces, which are beside the data or on other volumes, are deleted with
// the rest. Others stay. Only another restore may follow.
func TestInterruptedRestore(t *testing.T) {
	top := t.TempDir()
	d := New(Options{Path: filepath.Join(top, "data"), State: top, Log: slog.New(slog.DiscardHandler)})
	if err := d.BeginRestore(); err != nil {
		t.Fatal(err)
	}
	links := filepath.Join(d.opt.Path, "pg_tblspc")
	copied, other := filepath.Join(top, "pgquorum.tablespace-7-1"), filepath.Join(top, "fast")
	for _, dir := range []string{links, copied, other} {
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(os.Symlink(copied, filepath.Join(links, "7")), os.Symlink(other, filepath.Join(links, "8"))); err != nil {
		t.Fatal(err)
	}
	if err := d.BeginRestore(); err != nil {
		t.Fatal(err)
	}
	if fsinfo.HasEntry(links) || fsinfo.HasEntry(copied) || !fsinfo.HasEntry(other) {
		t.Errorf("links: %v, copy: %v, other: %v", fsinfo.HasEntry(links), fsinfo.HasEntry(copied), fsinfo.HasEntry(other))
	}
	if err := d.BeginInit(); err == nil { // a variable set on Compose's command line is gone at the next start
		t.Error("an empty database takes the place of the restore")
	}
}
