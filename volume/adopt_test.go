// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// oldVolume is a volume with data and unrelated files at its root.
func oldVolume(t *testing.T) (root string, l Layout) {
	t.Helper()
	root = t.TempDir()
	for _, dir := range []string{"base/1", "global", "lost+found", "pgquorum", "17/docker", "16/docker"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range map[string]string{
		"PG_VERSION": "17\n", "base/1/PG_VERSION": "17\n", "global/1262": "x", "postgresql.conf": "", "pgquorum/identity.json": "{}", "16/docker/PG_VERSION": "16\n",
	} {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return root, Layout{DataDir: filepath.Join(root, "17", "docker"), StateDir: filepath.Join(root, "pgquorum")}
}

var dataEntries = []string{"PG_VERSION", "base", "global", "postgresql.conf"}

// files lists every file below a directory.
func files(t *testing.T, root string) []string {
	t.Helper()
	var out []string
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			path, err = filepath.Rel(root, path)
			out = append(out, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

var (
	before = []string{"16/docker/PG_VERSION", "PG_VERSION", "base/1/PG_VERSION", "global/1262", "pgquorum/identity.json", "postgresql.conf"}
	after  = []string{
		"16/docker/PG_VERSION", "17/docker/PG_VERSION", "17/docker/base/1/PG_VERSION", "17/docker/global/1262", "17/docker/postgresql.conf",
		"PG_VERSION", "moved.txt", "pgquorum/identity.json", "postgresql.auto.conf", "postgresql.conf",
	}
)

// Unrelated entries stay: other major versions, the state directory, the parents of the destination, mount points.
func TestStaysBehind(t *testing.T) {
	root, l := oldVolume(t)
	entries, err := os.ReadDir(root)
	if err != nil {
		t.Fatal(err)
	}
	f := Facts{Data: []Data{{Path: filepath.Join(root, "16", "docker")}}, Mounts: []Mount{{Point: filepath.Join(root, "data")}}}
	var moves []string
	for _, e := range entries {
		if !l.staysBehind(f, filepath.Join(root, e.Name())) {
			moves = append(moves, e.Name())
		}
	}
	if !slices.Equal(moves, dataEntries) || !l.staysBehind(f, filepath.Join(root, "data")) {
		t.Fatalf("%q move", moves)
	}
}

// A move that was interrupted at any point is completed at the next start, in the same direction.
func TestResume(t *testing.T) {
	for moved := range len(dataEntries) + 1 {
		for _, back := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d moved, back %v", moved, back), func(t *testing.T) {
				t.Parallel()
				root, l := oldVolume(t)
				to := l.DataDir + adoptingSuffix
				if err := os.Mkdir(to, 0o700); err != nil {
					t.Fatal(err)
				}
				if err := (journal{From: root, Names: dataEntries, Back: back}).write(to); err != nil {
					t.Fatal(err)
				}
				if err := renameAll(dataEntries[:moved], root, to); err != nil {
					t.Fatal(err)
				}
				if !MoveInterrupted(l.DataDir) {
					t.Fatal("the interrupted move is not detected")
				}
				if err := ResumeMove(l.DataDir); err != nil {
					t.Fatal(err)
				}
				want := after
				if back {
					want = before
				}
				if got := files(t, root); !slices.Equal(got, want) || MoveInterrupted(l.DataDir) {
					t.Fatalf("there are %q, want %q", got, want)
				}
			})
		}
	}
}

// The old container may be started again. It would run initdb in an empty directory, but not in one with a file.
func TestOldPlaceIsNotEmpty(t *testing.T) {
	root := t.TempDir()
	from, dataDir := filepath.Join(root, "data"), filepath.Join(root, "17", "docker")
	to, j := dataDir+adoptingSuffix, journal{From: from, Names: []string{versionFile}}
	if err := errors.Join(os.Mkdir(from, 0o700), os.WriteFile(filepath.Join(from, versionFile), nil, 0o600), os.MkdirAll(to, 0o700), j.write(to)); err != nil {
		t.Fatal(err)
	}
	if err := j.run(Facts{}, dataDir); err != nil {
		t.Fatal(err)
	}
	left := files(t, from)
	if len(left) != 4 {
		t.Fatalf("the old directory contains %q", left)
	}
	if note, err := os.ReadFile(filepath.Join(from, left[1])); err != nil || !strings.Contains(string(note), dataDir) {
		t.Errorf("%s does not name the data directory: %q, %v", left[1], note, err)
	}
}

// A node that died just after the last rename leaves the note at its next start.
func TestOldPlaceAfterCrash(t *testing.T) {
	from, dataDir := t.TempDir(), t.TempDir()
	j := journal{From: from, Names: []string{versionFile}}
	if err := errors.Join(os.WriteFile(filepath.Join(dataDir, versionFile), nil, 0o600), j.write(dataDir)); err != nil {
		t.Fatal(err)
	}
	if !MoveInterrupted(dataDir) { // otherwise ResumeMove is not called
		t.Error("the interrupted move is not detected")
	}
	if err := ResumeMove(dataDir); err != nil {
		t.Fatal(err)
	}
	if old, now := files(t, from), files(t, dataDir); len(old) != 4 || !slices.Equal(now, j.Names) {
		t.Errorf("the old directory contains %q, in the new one %q", old, now)
	}
}

// A server that was started while the move began has it undone.
func TestMoveAgainstServer(t *testing.T) {
	root, l := oldVolume(t)
	to := l.DataDir + adoptingSuffix
	if err := os.Mkdir(to, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(root, "postmaster.pid"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	j := journal{From: root, Names: dataEntries}
	if err := j.write(to); err != nil {
		t.Fatal(err)
	}
	if err := j.run(Facts{}, l.DataDir); err == nil || !strings.Contains(err.Error(), "a server has just been started") {
		t.Fatal(err)
	}
	want := append(slices.Clone(before), "postmaster.pid")
	slices.Sort(want)
	if got := files(t, root); !slices.Equal(got, want) || MoveInterrupted(l.DataDir) {
		t.Fatalf("there are %q, want %q", got, want)
	}
}

// If the destination has been filled meanwhile, the data moves back to where the old container expects it.
func TestMoveIntoFullDirectory(t *testing.T) {
	root, l := oldVolume(t)
	to := l.DataDir + adoptingSuffix
	if err := os.Mkdir(to, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(l.DataDir, "notes"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	j := journal{From: root, Names: dataEntries}
	if err := j.write(to); err != nil {
		t.Fatal(err)
	}
	if err := j.run(Facts{}, l.DataDir); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Fatal(err)
	}
	want := append(slices.Clone(before), "17/docker/notes")
	slices.Sort(want)
	if got := files(t, root); !slices.Equal(got, want) || MoveInterrupted(l.DataDir) {
		t.Fatalf("there are %q, want %q", got, want)
	}
}

// Nothing is ever replaced: what cannot move stays, and is an error.
func TestMoveReplacesNothing(t *testing.T) {
	root, l := oldVolume(t)
	to := l.DataDir + adoptingSuffix
	if err := os.MkdirAll(filepath.Join(to, "global"), 0o700); err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(journal{From: root, Names: dataEntries})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(to, journalFile), text, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := ResumeMove(l.DataDir); err == nil || !strings.Contains(err.Error(), "are there") {
		t.Fatal(err)
	}
	if got := files(t, root); len(got) != len(before)+2 { // and the journal and the note
		t.Fatalf("there are %q", got)
	}
}
