// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/tools/manual"
)

// TestComingFrom: the commands, functions in SQL and variables that examples/migration/README.md names exist.
func TestComingFrom(t *testing.T) {
	page, err := os.ReadFile("../examples/migration/README.md")
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob("../api/sql/extension/*.sql")
	if err != nil || len(files) == 0 {
		t.Errorf("find the functions in SQL: %d files, %v", len(files), err)
	}
	functions := ""
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		functions += string(text)
	}
	var help strings.Builder
	usage(&help)
	exists := map[string]func(string) bool{
		"`pgquorum ([a-z]+)":      func(word string) bool { return word == "help" || strings.Contains(help.String(), "\n  "+word+" ") },
		`\bpgquorum\.([a-z_]+)\(`: func(name string) bool { return strings.Contains(functions, " pgquorum."+name+"(") },
		"`(PGQUORUM_[A-Z_]+)": func(name string) bool {
			return strings.Contains(config.Docs(), "`"+strings.TrimSuffix(name, "_FILE")+"`")
		},
	}
	for pattern, there := range exists {
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(page), -1) {
			if !there(m[1]) {
				t.Errorf("the page names %s, which does not exist", m[0])
			}
		}
	}
}

// TestRestoreByHand: the commands of docs/guides/backup.md for a restore without pgquorum write over no data, also in a
// shell that goes on after an error.
func TestRestoreByHand(t *testing.T) {
	block := manual.Block(t, "restore-by-hand")
	const programs = `cd() { :; }; zstd() { :; }; tar() { echo unpacked; }; postgres() { echo started; }; `
	dir := t.TempDir()
	restore := func(pgdata string) string {
		cmd := exec.Command("bash", "-c", programs+block)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "PGDATA="+pgdata, "TMPDIR="+dir)
		out, _ := cmd.Output()
		return string(out)
	}
	if did := restore(filepath.Join(dir, "18", "docker")); did != "unpacked\nstarted\n" {
		t.Errorf("without data: %q", did)
	}
	old := filepath.Join(dir, "data")
	if err := errors.Join(os.Mkdir(old, 0o700), os.WriteFile(filepath.Join(old, "PG_VERSION"), []byte("18\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if did := restore(old); did != "" || fsinfo.HasEntry(filepath.Join(old, "recovery.signal")) {
		t.Errorf("it touches the data that are there: %q", did)
	}
}

// TestRestoreByHandTimeline: a young cluster has only an unfinished segment, and a new timeline perhaps only its history.
func TestRestoreByHandTimeline(t *testing.T) {
	const programs = `cd() { :; }; zstd() { :; }; tar() { :; }; postgres() { echo "$4"; }; `
	for files, want := range map[string]string{
		"part/000000010000000000000001.zst":                          "0x00000001",
		"part/000000090000000000000001.zst wal/0000000A.history.zst": "0x0000000A",
	} {
		cmd := exec.Command("bash", "-c", "for f in "+files+"; do install -D /dev/null $f; done; "+programs+manual.Block(t, "restore-by-hand"))
		cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "PGDATA=18/docker", "TMPDIR=.")
		if out, err := cmd.Output(); err != nil || string(out) != "recovery_target_timeline="+want+"\n" {
			t.Errorf("%s: %q, %v", files, out, err)
		}
	}
}
