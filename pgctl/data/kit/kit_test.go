// SPDX-License-Identifier: Apache-2.0

package kit

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// image makes the files of a Postgres, in Debian's layout.
func image(t *testing.T) (i Image, root string) {
	root = t.TempDir()
	for name, text := range map[string]string{
		"usr/lib/postgresql/17/bin/postgres": "server", "usr/lib/postgresql/17/bin/psql": "client", "usr/lib/postgresql/17/lib/plpgsql.so": "lib",
		"usr/lib/postgresql/17/lib/llvmjit.so": "big", "usr/lib/postgresql/17/lib/bitcode/x.bc": "big", "usr/share/postgresql/17/postgres.bki": "catalog",
		"lib/libicu.so.76": "sort", "lib/libz.so.1": "pack", "lib/libc.so.6": "system",
	} {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return Image{Bin: filepath.Join(root, "usr/lib/postgresql/17/bin"), Run: func(_ context.Context, name string, args ...string) (string, error) {
		if slices.Equal(args, []string{"--version"}) {
			return "postgres (PostgreSQL) 17.12 (Debian 17.12-1)\n", nil
		}
		if name != "ldd" {
			t.Errorf("runs %s %q", name, args)
		}
		return "\tlinux-vdso.so.1 (0x1)\n\tlibicu.so.76 => " + root + "/lib/libicu.so.76 (0x2)\n\tlibz.so.1 => " + root + "/lib/libz.so.1 (0x2)\n" +
			"\tlibc.so.6 => " + root + "/lib/libc.so.6 (0x3)\n", errors.New("exit code 1")
	}}, root
}

func save(t *testing.T, state string, i Image) bool {
	t.Helper()
	saved, err := Save(t.Context(), state, i)
	if err != nil {
		t.Fatal(err)
	}
	return saved
}

func list(t *testing.T, root string) (out []string) {
	t.Helper()
	if err := filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			out = append(out, strings.TrimPrefix(path, root+"/"))
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return out
}

// TestSave: the kit has what Postgres needs at the original paths, and supplies only the libraries that a newer image
// lacks.
func TestSave(t *testing.T) {
	i, root := image(t)
	state := t.TempDir()
	if _, err := Find(state, 17); !errors.Is(err, ErrNone) {
		t.Fatalf("found before it was saved: %v", err)
	}
	if !save(t, state, i) || save(t, state, i) {
		t.Error("the same image must be saved exactly once")
	}
	if err := os.Remove(filepath.Join(root, "lib/libicu.so.76")); err != nil { // the newer image has another one
		t.Fatal(err)
	}
	p, err := Find(state, 17)
	if err != nil {
		t.Fatal(err)
	}
	kit := strings.TrimSuffix(p.Bin, i.Bin)
	var want []string
	for _, name := range []string{"lib/libicu.so.76", "lib/libz.so.1", "usr/lib/postgresql/17/bin/postgres", "usr/lib/postgresql/17/lib/plpgsql.so", "usr/share/postgresql/17/postgres.bki"} {
		want = append(want, strings.TrimPrefix(filepath.Join(root, name), "/"))
	}
	want = append(want, "kit.json", "lent/libicu.so.76")
	got := list(t, kit)
	slices.Sort(want)
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("the kit has %q\nnot %q", got, want)
	}
	if text, err := os.ReadFile(filepath.Join(kit, "lent/libicu.so.76")); string(text) != "sort" {
		t.Errorf("the fallback library: %q, %v", text, err)
	}
	if env := p.Environ([]string{"A=b", "LD_LIBRARY_PATH=/users"}); !slices.Equal(env, []string{"A=b", "LD_LIBRARY_PATH=" + kit + "/lent:/users"}) {
		t.Errorf("environment: %q", env)
	}
	if err := os.WriteFile(filepath.Join(root, "lib/libicu.so.76"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := Find(state, 17); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(filepath.Join(kit, "lent/libicu.so.76")); err == nil {
		t.Error("the kit's library overrides the image's")
	}
}

// TestNewContainer: it has the same image, although it has written our extension at another time.
func TestNewContainer(t *testing.T) {
	i, root := image(t)
	state, now := t.TempDir(), time.Now()
	rewrite := func(names ...string) {
		now = now.Add(time.Hour)
		for _, name := range names {
			path := filepath.Join(root, "usr/share/postgresql/17", name)
			if err := errors.Join(os.WriteFile(path, nil, 0o644), os.Chtimes(path, now, now)); err != nil {
				t.Fatal(err)
			}
		}
	}
	rewrite("pgquorum.control", "pgquorum--5.sql", "other.control")
	save(t, state, i)
	if rewrite("pgquorum.control", "pgquorum--5.sql"); save(t, state, i) {
		t.Error("the same image is saved again")
	}
	if rewrite("pgquorum--6.sql"); !save(t, state, i) {
		t.Error("a new version of our extension is not saved")
	}
	if rewrite("other.control"); !save(t, state, i) {
		t.Error("another image is not saved")
	}
}

// TestSaveTwice: a process that has waited for the lock does not copy what another has saved meanwhile.
func TestSaveTwice(t *testing.T) {
	state, name, copies := t.TempDir(), "same", 0
	for range 2 {
		if err := writeKit(t.Context(), state, 17, &name, func(root *os.Root) error {
			copies++
			return root.WriteFile(manifestFile, nil, 0o600)
		}); err != nil {
			t.Fatal(err)
		}
	}
	if copies != 1 {
		t.Errorf("%d copies", copies)
	}
}

// TestScript: a copy of it would start nothing in another image, or the wrong version.
func TestScript(t *testing.T) {
	i, _ := image(t)
	state := t.TempDir()
	save(t, state, i)
	saved, err := Find(state, 17)
	if err != nil {
		t.Fatal(err)
	}
	for _, bin := range []string{i.Bin, saved.Bin} {
		if err := os.WriteFile(filepath.Join(bin, "postgres"), []byte("#!/bin/sh\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	_, errSave := Save(t.Context(), t.TempDir(), i)
	if _, errFind := Find(state, 17); !errors.Is(errSave, ErrScript) || !errors.Is(errFind, ErrScript) {
		t.Errorf("Save: %v; Find: %v", errSave, errFind)
	}
}

// TestOneLdd: an ldd that takes several files runs once.
func TestOneLdd(t *testing.T) {
	i, _ := image(t)
	run, calls := i.Run, 0
	i.Run = func(ctx context.Context, name string, args ...string) (string, error) {
		out, err := run(ctx, name, args...)
		if name != "ldd" {
			return out, err
		}
		calls++
		return strings.Join(args, ":\n"+out) + ":\n" + out, err
	}
	if !save(t, t.TempDir(), i) || calls != 1 {
		t.Errorf("ldd has run %d times", calls)
	}
}

// alpineImage makes the files of a Postgres in the layout of the official Alpine image. Its ldd answers as that of musl
// does: about the first argument only, and with a failure for a module.
func alpineImage(t *testing.T) (i Image, root string) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	needs := map[string]string{"postgres": "libicudata.so.74", "pg_dump": "libzstd.so.1", "uuid-ossp.so": "libuuid.so.1"}
	for _, name := range []string{
		"local/bin/postgres", "local/bin/pg_dump", "local/lib/postgresql/plpgsql.so", "local/lib/postgresql/uuid-ossp.so", "local/share/postgresql/postgres.bki",
		"lib/libicudata.so.74", "lib/libzstd.so.1", "lib/libuuid.so.1", "share/icu/74.2/icudt74l.dat",
	} {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(filepath.Base(name)), 0o700)); err != nil {
			t.Fatal(err)
		}
	}
	return Image{Bin: filepath.Join(root, "local/bin"), Run: func(_ context.Context, name string, args ...string) (string, error) {
		if name != "ldd" {
			return "postgres (PostgreSQL) 16.8\n", nil
		}
		out := "\t/lib/ld-musl-x86_64.so.1 (0x1)\n\tlibc.musl-x86_64.so.1 => /lib/ld-musl-x86_64.so.1 (0x1)\n"
		if library := needs[filepath.Base(args[0])]; library != "" {
			out += "\t" + library + " => " + root + "/lib/" + library + " (0x2)\n"
		}
		if strings.HasSuffix(args[0], ".so") {
			return out, errors.New("exit code 127")
		}
		return out, nil
	}}, root
}

// TestAlpine: the kit supplies the libraries of all programs and extensions, and the collations of its ICU.
func TestAlpine(t *testing.T) {
	i, root := alpineImage(t)
	state := t.TempDir()
	save(t, state, i)
	p, err := Find(state, 16)
	if err != nil {
		t.Fatal(err)
	}
	lent := strings.TrimSuffix(p.Bin, i.Bin) + "/lent"
	if env := p.Environ([]string{"LD_LIBRARY_PATH="}); !slices.Equal(env, []string{"LD_LIBRARY_PATH=" + lent}) {
		t.Errorf("environment in an image with the same ICU: %q", env)
	}

	newer := filepath.Join(root, "share/icu/76.1")
	if err := errors.Join(os.RemoveAll(filepath.Join(root, "lib")), os.Rename(filepath.Join(root, "share/icu/74.2"), newer)); err != nil {
		t.Fatal(err)
	}
	if p, err = Find(state, 16); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"libicudata.so.74", "libzstd.so.1", "libuuid.so.1", "icudt74l.dat"} {
		if text, err := os.ReadFile(filepath.Join(lent, name)); string(text) != name {
			t.Errorf("the fallback for %s: %q, %v", name, text, err)
		}
	}
	want := []string{"ICU_DATA=" + newer + ":" + lent + ":/users", "LD_LIBRARY_PATH=" + lent}
	if env := p.Environ([]string{"ICU_DATA=/users"}); !slices.Equal(env, want) {
		t.Errorf("environment in an image with a newer ICU: %q\nnot %q", env, want)
	}
}

// TestReplace: another image of the same version replaces the kit, and a copy that fails leaves the old one.
func TestReplace(t *testing.T) {
	i, root := image(t)
	state := t.TempDir()
	save(t, state, i)
	before, err := Find(state, 17)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(i.Bin, "postgres"), []byte("a newer minor version"), 0o644); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	run := i.Run
	i.Run = func(ctx context.Context, name string, args ...string) (string, error) {
		if name == "ldd" {
			defer cancel()
		}
		return run(ctx, name, args...)
	}
	if saved, err := Save(ctx, state, i); saved || err == nil {
		t.Errorf("saved although it was interrupted: %v", err)
	}
	if p, err := Find(state, 17); err != nil || p.Bin != before.Bin {
		t.Errorf("after an interrupted copy: %+v, %v", p, err)
	}
	i.Run = run
	if !save(t, state, i) {
		t.Error("the newer version is not saved")
	}
	p, err := Find(state, 17)
	if err != nil || p.Bin == before.Bin {
		t.Errorf("after the newer version: %+v, %v", p, err)
	}
	if found, _ := filepath.Glob(filepath.Join(state, Dir, "*", "*")); len(found) != 1 {
		t.Errorf("left behind: %q in %s", found, root)
	}
}

// TestInterruptedUpdate: a Save that was killed while it deleted the kit of an earlier minor release leaves nothing that
// a newer image could take for the current kit, whichever of the two images runs next.
func TestInterruptedUpdate(t *testing.T) {
	i, _ := image(t)
	state := t.TempDir()
	save(t, state, i)
	current, err := Find(state, 17)
	if err != nil {
		t.Fatal(err)
	}
	manifests, _ := filepath.Glob(filepath.Join(state, Dir, "17", "*", manifestFile))
	earlier := filepath.Join(state, Dir, "17", "0")
	if err := errors.Join(os.Mkdir(earlier, 0o700), os.Link(manifests[0], filepath.Join(earlier, manifestFile))); err != nil {
		t.Fatal(err)
	}
	save(t, state, i)
	if found, err := Find(state, 17); err != nil || found.Bin != current.Bin {
		t.Errorf("beside an earlier kit, the programs are in %s, %v", found.Bin, err)
	}

	if err := errors.Join(os.Remove(manifests[0]), os.Remove(filepath.Join(current.Bin, "postgres"))); err != nil {
		t.Fatal(err)
	}
	save(t, state, i)
	if found, err := Find(state, 17); err != nil || !found.Has("postgres") {
		t.Errorf("the half deleted kit is not saved again: %v", err)
	}
}
