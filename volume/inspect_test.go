// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestOneDirectoryCountsOnce: the first official images of 18 left the link data -> . on their volumes. A user who is
// told to move "the others" away would move the only copy.
func TestOneDirectoryCountsOnce(t *testing.T) {
	for name, c := range map[string]struct{ data, link, target string }{
		"to the volume":         {"pgdata", "data", "."},
		"to the data":           {"pgdata", "data", "pgdata"},
		"to a major's":          {"16/main", "15", "16"},
		"seen before the data":  {"zone/db", "alias", "zone"},
		"to the volume, deeper": {"18/main", "data", "."},
	} {
		home, err := filepath.EvalSymlinks(t.TempDir())
		data := filepath.Join(home, c.data)
		if err := errors.Join(err, os.MkdirAll(filepath.Join(data, "global"), 0o700), os.WriteFile(filepath.Join(data, versionFile), []byte("18\n"), 0o600),
			os.WriteFile(filepath.Join(data, controlFile), nil, 0o600), os.Symlink(c.target, filepath.Join(home, c.link))); err != nil {
			t.Fatal(err)
		}
		mounts := []Mount{{Point: home, Root: "/volumes/pg/_data", Kind: "ext4"}}
		a := Request{DataDir: filepath.Join(home, "18", "docker"), Major: "18", Member: true}
		f, err := inspect(a, mounts, home)
		if got := FindLayout(a, f).ChooseAdoption(a, f, true, false); err != nil || got.Adopt == nil || got.Adopt.Path != data {
			t.Errorf("a link %s: %+v, %v", name, got, err)
		}

		// PGDATA may lead through the link. Then the data is already in place.
		below, _ := filepath.Rel(filepath.Join(home, c.target), data)
		a.DataDir = filepath.Join(home, c.link, below)
		f, err = inspect(a, mounts, home)
		l := FindLayout(a, f)
		if got := l.ChooseAdoption(a, f, false, false); err != nil || len(l.Old) > 0 || got.Adopt == nil || got.Adopt.Path != a.DataDir {
			t.Errorf("PGDATA through a link %s: %+v, %+v, %v", name, l, got, err)
		}
	}
}

// Inspect finds data wherever images keep it, and nothing else.
func TestInspect(t *testing.T) {
	home := t.TempDir()
	for _, dir := range []string{"16/main", "data/17/docker", "17/docker.old-1", "data/base/1", "18/docker.adopting"} {
		if err := os.MkdirAll(filepath.Join(home, dir), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(home, dir, "PG_VERSION"), []byte("17\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for name, backup := range map[string]bool{"pgroot/data": false, "node1": false, "17/docker.old-2": false, "backup/monday": true} {
		dir := filepath.Join(home, name)
		if err := os.MkdirAll(filepath.Join(dir, "global"), 0o700); err != nil {
			t.Fatal(err)
		}
		files := []string{"PG_VERSION", "global/pg_control"}
		if backup {
			files = append(files, "backup_label")
		}
		for _, file := range files {
			if err := os.WriteFile(filepath.Join(dir, file), []byte("17\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	f, err := inspect(Request{DataDir: filepath.Join(home, "17", "docker")}, nil, home)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, d := range f.Data {
		path, _ := filepath.Rel(home, d.Path)
		got = append(got, path)
	}
	slices.Sort(got)
	if want := []string{"16/main", "18/docker.adopting", "data/17/docker", "node1", "pgroot/data"}; !slices.Equal(got, want) {
		t.Fatalf("found %q, want %q", got, want)
	}
}

// TestLinkToASecret: root looks at files that the postgres user can replace, and messages quote what it has read.
func TestLinkToASecret(t *testing.T) {
	for _, name := range []string{"17/docker/PG_VERSION", stateName + "/" + dataDirFile} {
		home := t.TempDir()
		secret, link := filepath.Join(t.TempDir(), "file"), filepath.Join(home, name)
		if err := errors.Join(os.WriteFile(secret, []byte("sesame\n"), 0o400), os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink(secret, link),
			os.WriteFile(filepath.Join(filepath.Dir(link), identityFile), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		f, err := inspect(Request{DataDir: filepath.Join(home, "17", "docker")}, nil, home)
		if got := fmt.Sprint(f, err); strings.Contains(got, "sesame") {
			t.Errorf("%s: %s", name, got)
		}
	}
}

// The data directory's path and the kits are read where an earlier image has left them, also after the volume was
// mounted elsewhere.
func TestRecordDataDir(t *testing.T) {
	home := t.TempDir()
	before, after := filepath.Join(home, "before"), filepath.Join(home, "after")
	l := Layout{DataDir: before + "/17/docker", StateDir: before + "/pgquorum"}
	for _, path := range []string{l.DataDir + "/" + versionFile, l.StateDir + "/" + identityFile, l.StateDir + "/kit/17/x"} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("17\n"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(l.RecordDataDir(), os.Rename(before, after)); err != nil {
		t.Fatal(err)
	}
	a := Request{DataDir: after + "/18/docker", StateDir: after + "/pgquorum", Major: "18", Member: true}
	mounts := []Mount{{Point: "/"}, {Point: after}}
	f, err := inspect(a, mounts, after)
	if got := FindLayout(a, f); err != nil || got.DataDir != after+"/17/docker" || len(got.Old) > 0 {
		t.Errorf("%+v, %v; from %+v", got, err, f)
	}
	if err := (Layout{DataDir: home + "/system", StateDir: a.StateDir}).RecordDataDir(); err != nil {
		t.Fatal(err)
	}
	if f, err = inspect(a, mounts, after); err != nil || len(f.Used) > 0 {
		t.Errorf("a place off the volume counts: %v, %v", f.Used, err)
	}
}

// A witness's volume may hold the only data of a cluster (I7): it is found beside its state directory.
func TestWitnessDataDir(t *testing.T) {
	state := filepath.Join(t.TempDir(), stateName)
	if data, err := WitnessDataDir(state); data != "" || err != nil {
		t.Errorf("an empty volume: %q, %v", data, err)
	}
	want := filepath.Join(filepath.Dir(state), "data")
	if err := os.Mkdir(want, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(want, versionFile), []byte("18\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if data, err := WitnessDataDir(state); data != want || err != nil {
		t.Errorf("got %q, %v, want %s", data, err, want)
	}
}

// TestResolve: links are followed as far as the path exists, also through a directory that was looked at before.
func TestResolve(t *testing.T) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	at := func(name string) string { return root + "/" + name }
	for _, err := range []error{
		os.MkdirAll(at("real/data"), 0o700), os.Symlink("real", at("link")), os.Symlink("../link/data", at("real/again")), os.Symlink("gone", at("real/dangling")),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	f := Facts{Real: map[string]string{}}
	for path, want := range map[string]string{
		"real/data": "real/data", "link/data/": "real/data", "link/new/deep": "real/new/deep", "link/again/new": "real/data/new", "link/dangling/x": "real/dangling/x",
	} {
		if f.resolve(at(path)); f.realPath(at(path)) != at(want) {
			t.Errorf("%s leads to %s, want %s", path, f.realPath(at(path)), want)
		}
	}
}
