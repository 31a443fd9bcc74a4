// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// files are the contents of a tree by path. One that begins with "-> " is a symbolic link.
type files map[string]string

func (f files) with(others ...files) files {
	all := maps.Clone(f)
	for _, o := range others {
		maps.Copy(all, o)
	}
	return all
}

func (f files) write(t *testing.T, dir string) {
	t.Helper()
	for name, text := range f {
		path := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(path), 0o700)
		if target, link := strings.CutPrefix(text, "-> "); link {
			err = errors.Join(err, os.Symlink(target, path))
		} else {
			err = errors.Join(err, os.WriteFile(path, []byte(text), 0o600))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func read(t *testing.T, dir string) files {
	t.Helper()
	got := files{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		name := strings.TrimPrefix(path, dir+"/")
		if target, err := os.Readlink(path); err == nil {
			got[name] = "-> " + target
			return nil
		}
		text, err := os.ReadFile(path)
		got[name] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return got
}

// assertIn fails unless a directory has exactly these files.
func (f files) assertIn(t *testing.T, dir string) {
	t.Helper()
	got := read(t, dir)
	for name := range f.with(got) {
		if text, there := got[name]; text != f[name] || !there {
			t.Errorf("%s/%s is %.20q (there: %t), want %.20q", filepath.Base(dir), name, text, there, f[name])
		} else if _, wanted := f[name]; !wanted {
			t.Errorf("%s/%s is there", filepath.Base(dir), name)
		}
	}
}

var control = string(pgtest.ControlFile(5))

func database(of string) files {
	return files{
		"PG_VERSION": "18\n", "global/pg_control": control, "global/1260": of, "base/5/" + of: of, "pg_wal/" + of: of,
		"pg_wal/archive_status/" + of: of, "pg_tblspc/7": "-> /fast/" + of, "pg_tde/keys": of,
	}
}

var (
	mounted   = files{"pg_hba.conf": "the host's", "tls/ca/root.crt": "the host's", "audit/1.log": "the host's", "base/notes/a": "the host's"}
	itsMounts = []string{"pg_hba.conf", "tls/ca/root.crt", "audit", "base/notes", "pg_wal"}
	plain     = files{
		"postgresql.conf": "mine", "pg_ident.conf": "", "server.key": "mine", "log/monday": "mine", "tls/key": "mine", "pg_backups/dump": "mine",
		"server.crt": "-> ../elsewhere/crt", "conf.d": "-> ../elsewhere",
	}
	sources = files{
		"pg_hba.conf": "theirs", "postgresql.conf": "theirs", "pg_ident.conf": "theirs", "server.key": "theirs", "server.crt": "theirs", "conf.d/crt": "theirs",
		"log/tuesday": "theirs", "audit/1.log": "theirs", "audit/2.log": "theirs", "tls/ca/root.crt": "theirs", "tls/key": "theirs", "extra.conf": "theirs",
	}
	onlyTheirs = files{"extra.conf": "theirs"}
)

var errKilled = errors.New("killed")

// volume is a data directory whose renames behave as the kernel's do where there are mounts, and which dies at one of
// them.
type volume struct {
	*Dir
	t    *testing.T
	left int // renames until it dies; negative: it does not
}

func newVolume(t *testing.T, has files, mounts ...string) *volume {
	t.Helper()
	top := t.TempDir()
	v := &volume{New(Options{Path: filepath.Join(top, "data"), State: top, Log: slog.New(slog.DiscardHandler)}), t, -1}
	has.write(t, v.opt.Path)
	files{"elsewhere/crt": "linked"}.write(t, top)
	t.Cleanup(func() { files{"crt": "linked"}.assertIn(t, filepath.Join(top, "elsewhere")) })
	v.mounts = func(dir string) (below []string, _ error) {
		for _, m := range mounts {
			if name, ok := strings.CutPrefix(v.file(m), dir+"/"); ok {
				below = append(below, name)
			}
		}
		return below, nil
	}
	on := func(path string) int {
		return slices.IndexFunc(mounts, func(m string) bool { return strings.HasPrefix(path, v.file(m)+"/") })
	}
	v.rename = func(from, to string) error {
		if v.left--; v.left == -1 {
			panic(errKilled)
		}
		for _, m := range mounts {
			if strings.HasPrefix(v.file(m)+"/", from+"/") || v.file(m) == to {
				t.Errorf("the mount %s is moved or replaced: %s to %s", m, from, to)
			}
		}
		if on(from) != on(to) {
			return syscall.EXDEV
		}
		return os.Rename(from, to)
	}
	return v
}

func (v *volume) must(err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

// killed reports whether the program died at rename n of some work.
func (v *volume) killed(n int, work func()) (died bool) {
	v.left = n
	defer func() {
		v.left = -1
		if r := recover(); r != nil {
			if died = r == errKilled; !died { //nolint:errorlint // it is not wrapped
				panic(r)
			}
		}
	}()
	work()
	return false
}

// atEachKill repeats a scenario with a kill at the first rename, the second, and so on, until it runs to the end.
func atEachKill(t *testing.T, scenario func(t *testing.T, n int) (died bool)) {
	t.Helper()
	n := 0
	for died := true; died; n++ {
		if !t.Run(fmt.Sprint(n), func(t *testing.T) { died = scenario(t, n) }) {
			return
		}
	}
	if n < 3 {
		t.Errorf("only %d renames were made", n-1)
	}
}

func (v *volume) swapPlan(clone files) Plan {
	plan := Plan{Kind: PlanClone, Step: StepSwap, Clone: v.UnusedSiblingPath("clone"), Old: v.UnusedSiblingPath("old")}
	clone.write(v.t, plan.Clone)
	return plan
}

func TestCloneKeepsOwnFiles(t *testing.T) {
	atEachKill(t, func(t *testing.T, n int) bool {
		v := newVolume(t, database("old").with(mounted, plain), itsMounts...)
		plan := v.swapPlan(database("new").with(sources))
		plan.Intact = true
		v.must(v.SetPlan(plan))
		died := v.killed(n, func() { v.must(v.Swap(plan)) })
		if now, err := v.Plan(); err != nil || now.Garbage != died || !fsinfo.HasEntry(v.file("PG_VERSION")) {
			t.Errorf("half a swap may be started, or is not found: %+v, %v", now, err)
		}
		v.must(v.Recover())
		want := database("new").with(mounted, plain, onlyTheirs)
		want.assertIn(t, v.opt.Path)
		database("old").with(plain, files{"pg_hba.conf": "the host's"}).assertIn(t, plan.Old) // a server can start there
		v.must(os.Remove(filepath.Join(plan.Old, "pg_tblspc/7")))
		v.must(v.ConfirmStreaming())
		want.assertIn(t, v.opt.Path)
		if left := siblingDirs(t, v.Dir); len(left) > 0 {
			t.Errorf("left: %q", left)
		}
		return died
	})
}

func TestRewindKeepsOwnFiles(t *testing.T) {
	atEachKill(t, func(t *testing.T, n int) bool {
		v := newVolume(t, database("old").with(mounted, plain), itsMounts...)
		v.must(v.SetPlan(Plan{Kind: PlanRewind, Step: StepRewind, Garbage: true, Intact: true}))
		want := database("old").with(mounted, plain)
		died := v.killed(n, func() {
			target, err := v.BeginRewind()
			v.must(err)
			sees := database("old").with(files{"pg_wal": "-> " + v.file("pg_wal")})
			maps.DeleteFunc(sees, func(name, _ string) bool { return strings.HasPrefix(name, "pg_wal/") })
			sees.assertIn(t, target)
			written := files{"global/1260": "new", "backup_label": "new", "pg_wal/new": "new"}
			sources.with(written).write(t, target)
			want = want.with(written)
			v.must(v.EndRewind(true))
		})
		v.must(v.Recover())
		if !died || fsinfo.HasEntry(v.file("extra.conf")) {
			want = want.with(onlyTheirs)
		}
		want.assertIn(t, v.opt.Path)
		return died
	})
}

func TestRewindRefusesAMountInLinkedWAL(t *testing.T) {
	v := newVolume(t, database("old"), "pg_wal", "pg_wal/archive")
	if err := v.CheckRewind(); err == nil || !strings.Contains(err.Error(), "pg_wal/archive") {
		t.Error(err)
	}
	v.must(newVolume(t, database("old"), "pg_wal", "pg_wal/archive_status").CheckRewind())
}

// TestSwapOfFirstRelease: 0.1.0 renamed the whole directory, with the node's files in it. The next container has its
// mounts at the old path.
func TestSwapOfFirstRelease(t *testing.T) {
	hba, under := files{"pg_hba.conf": "the host's"}, files{"pg_hba.conf": ""}
	old, clone := database("old").with(plain, under), database("new").with(sources)
	for name, c := range map[string]struct {
		step           Step
		data, old, new files
		config         string
	}{
		"before the renames":  {StepSwap, old, nil, clone, "mine"},
		"between the renames": {StepSwap, files{}, old, clone, "mine"},
		"after the renames":   {StepSwap, clone, old, nil, "theirs"},
		"before it streams":   {StepSwapped, clone, old, nil, "theirs"},
	} {
		t.Run(name, func(t *testing.T) {
			atEachKill(t, func(t *testing.T, n int) bool {
				v := newVolume(t, c.data.with(hba), "pg_hba.conf")
				plan := v.swapPlan(c.new)
				c.old.write(t, plan.Old)
				text := fmt.Sprintf(`{"kind":"clone","step":%q,"clone":%q,"old":%q}`, c.step, plan.Clone, plan.Old)
				v.must(os.WriteFile(v.stateFile(PlanFile), []byte(text), 0o600))
				died := v.killed(n, func() { v.must(v.Recover()) })
				v.must(v.Recover())
				if was := read(t, plan.Old); was["base/5/old"] != "old" || was["postgresql.conf"] != "mine" {
					t.Errorf("the old directory has %q", slices.Sorted(maps.Keys(was)))
				}
				v.must(os.RemoveAll(plan.Old))
				got := read(t, v.opt.Path)
				for name, want := range database("new").with(plain, hba, files{"postgresql.conf": c.config}) {
					if got[name] != want && name != "pg_ident.conf" {
						t.Errorf("%s is %.20q, want %.20q", name, got[name], want)
					}
				}
				return died
			})
		})
	}
}

// TestRewindOfFirstRelease: its pg_rewind has emptied files and was killed. They are useless, unlike those that it had
// not reached.
func TestRewindOfFirstRelease(t *testing.T) {
	hba := files{"pg_hba.conf": ""}
	v := newVolume(t, database("old").with(hba, files{"postgresql.conf": "", "tls/key": "", "server.key": "mine"}), "pg_hba.conf")
	plan := v.swapPlan(database("new").with(files{"pg_hba.conf": "theirs", "postgresql.conf": "theirs", "tls/key": "theirs", "server.key": "theirs"}))
	plan.Garbage = true
	v.must(v.Swap(plan))
	database("new").with(hba, files{"postgresql.conf": "theirs", "tls/key": "theirs", "server.key": "mine"}).assertIn(t, v.opt.Path)
}

// TestNewVolumeWithMounts: Docker has made the directories that lead to the mounts. They must not hide the source's
// files.
func TestNewVolumeWithMounts(t *testing.T) {
	own := files{"pg_hba.conf": "the host's", "conf.d/site.conf": "the host's", "server.crt": "-> ../elsewhere/crt"}
	theirs := files{"pg_hba.conf": "theirs", "conf.d/site.conf": "theirs", "conf.d/more.conf": "theirs", "server.crt": "theirs", "postgresql.conf": "theirs"}
	fresh := func() *volume {
		v := newVolume(t, own, "pg_hba.conf", "conf.d/site.conf")
		if vacant, err := v.HasNoDatabase(); err != nil || !vacant {
			t.Fatalf("vacant: %t, %v", vacant, err)
		}
		return v
	}
	v := fresh()
	v.must(v.Swap(v.swapPlan(database("new").with(theirs))))
	database("new").with(theirs, own).assertIn(t, v.opt.Path)
	if left := siblingDirs(t, v.Dir); len(left) > 0 {
		t.Errorf("left: %q", left)
	}

	v = fresh()
	if err := v.BeginInit(); err == nil || !strings.Contains(err.Error(), "add it afterwards") {
		t.Errorf("initdb: %v", err)
	}
	own.assertIn(t, v.opt.Path)
}

func TestRestoreKeepsOwnFiles(t *testing.T) {
	own := files{"pg_hba.conf": "the host's", "audit/1.log": "the host's", "server.crt": "-> ../elsewhere/crt", "conf.d": "-> ../elsewhere"}
	backup := database("new").with(sources, files{"recovery.signal": ""})
	delete(backup, "pg_tblspc/7")
	v := newVolume(t, own, "pg_hba.conf", "audit")
	restore := func() {
		v.must(v.BeginRestore())
		v.must(v.unpack(func(dir string) error { backup.write(t, dir); return nil }))
		want := backup.with(own)
		delete(want, "audit/2.log")
		delete(want, "conf.d/crt")
		want.assertIn(t, v.opt.Path)
	}
	restore()
	restore() // after a kill
	v.must(v.DropRestore())
	own.assertIn(t, v.opt.Path)
	key := files{"server.key": "put there before the next attempt"}
	key.write(t, v.opt.Path)
	own = own.with(key)
	restore()
	v.must(v.DropRestore())
	own.assertIn(t, v.opt.Path)
}

func TestDiscardKeepsOwnFiles(t *testing.T) {
	v := newVolume(t, database("old").with(mounted, plain), itsMounts...)
	v.must(v.Discard(Plan{Kind: PlanClone, Step: StepBackup, Garbage: true, Intact: true, Clone: v.UnusedSiblingPath("clone")}))
	mounted.with(plain, files{"PG_VERSION": "18\n"}).assertIn(t, v.opt.Path)
	plan := v.swapPlan(database("new").with(sources))
	plan.Garbage, plan.Intact = true, true
	v.must(v.Swap(plan))
	database("new").with(mounted, plain, onlyTheirs).assertIn(t, v.opt.Path)
	if fsinfo.HasEntry(plan.Old) {
		t.Error("a directory without data is kept")
	}
}

// TestUpgradeKeepsOwnFiles: a rollback restores the older version's configuration. Its Postgres may not know a newer
// setting.
func TestUpgradeKeepsOwnFiles(t *testing.T) {
	atEachKill(t, func(t *testing.T, n int) bool {
		older := database("old").with(files{"PG_VERSION": "17\n"})
		v := newVolume(t, older.with(mounted, plain), itsMounts...)
		upgraded := database("new").with(files{"postgresql.conf": "initdb's", "pg_hba.conf": "initdb's"})
		delete(upgraded, "pg_tde/keys")
		upgraded.write(t, v.opt.Path+".upgrade")
		v.must(v.LinkExtensionData(v.opt.Path + ".upgrade"))
		up := v.killed(n, func() { v.must(v.Replace(v.opt.Path+".upgrade", &cluster.Upgraded{Major: 17})) })
		v.must(v.Recover())
		database("new").with(mounted, plain, files{"pg_tde/keys": "old"}).assertIn(t, v.opt.Path)

		later := files{"server.key": "renewed"}
		later.with(files{"postgresql.conf": "io_method = sync"}).write(t, v.opt.Path)
		back, err := v.Alternate()
		v.must(err)
		down := v.killed(n, func() { v.must(v.Replace(back.Path, nil)) })
		v.must(v.Recover())
		older.with(mounted, plain, later).assertIn(t, v.opt.Path)
		return up || down
	})
}

// TestUpgradeKilledWithHiddenSettings: while pg_upgrade runs, the file of ALTER SYSTEM has another name.
func TestUpgradeKilledWithHiddenSettings(t *testing.T) {
	v := newVolume(t, files{"pgquorum_auto.conf": "mine"})
	v.must(v.SetPlan(Plan{Kind: PlanRewind, Step: StepRewind, Garbage: true}))
	v.must(v.Recover())
	files{"postgresql.auto.conf": "mine"}.assertIn(t, v.opt.Path)
}

func TestMountsThatStopAnUpgrade(t *testing.T) {
	for mount, stops := range map[string]bool{"postgresql.auto.conf": true, "base": true, "base/5": true, "base/pgsql_tmp": false, "pg_wal": false, "pg_hba.conf": false} {
		if err := newVolume(t, database("old"), mount).CheckUpgrade(); (err != nil) != stops {
			t.Errorf("%s: %v", mount, err)
		}
	}
}
