// SPDX-License-Identifier: Apache-2.0

package origin

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func read(dir, name string) string {
	text, _ := os.ReadFile(filepath.Join(dir, name))
	return string(text)
}

var entries = []string{versionFile, "base", "global", "pg_wal", autoFile, configFile, "server.key"}

// adoptedVolume returns a guarded directory, and a data directory below it whose files hold their names.
func adoptedVolume(t *testing.T) (dir, data string) {
	dir = t.TempDir()
	data = filepath.Join(dir, "cluster", "data")
	must(t, os.MkdirAll(data, 0o700), Guard(dir, data, 18))
	for _, name := range entries {
		must(t, os.WriteFile(filepath.Join(data, name), []byte(name), 0o600))
	}
	return dir, data
}

func TestMoveBackInterrupted(t *testing.T) {
	for last := 1; last <= len(entries); last++ {
		dir, data := adoptedVolume(t)
		moved, killed := 0, errors.New("killed")
		err := moveBack(data, dir, func(from, to string) error {
			if read(dir, versionFile) == "" || !strings.Contains(read(dir, autoFile), "pgquorum leave") {
				t.Errorf("a server could start before %s has moved", from)
			}
			must(t, os.Rename(from, to))
			if moved++; moved == last {
				return killed
			}
			return nil
		})
		if !errors.Is(err, killed) {
			t.Fatal(err)
		}
		must(t, MoveBack(data, dir), MoveBack(data, dir), Guard(dir, data, 18))
		for _, name := range entries {
			if got := read(dir, name); got != name {
				t.Errorf("killed after %d renames: %s holds %q", last, name, got)
			}
		}
		if fsinfo.HasEntry(data) || fsinfo.HasEntry(filepath.Join(dir, NoteFile)) {
			t.Errorf("killed after %d renames: something is left", last)
		}
	}
}

func TestMoveBackWithoutSettings(t *testing.T) {
	dir, data := adoptedVolume(t)
	must(t, os.Remove(filepath.Join(data, autoFile)), MoveBack(data, dir))
	if got := read(dir, autoFile); got != "" {
		t.Errorf("the guard stays: %s", got)
	}
}

func TestMoveBackReplacesNoDatabase(t *testing.T) {
	dir, data := adoptedVolume(t)
	must(t, os.Mkdir(filepath.Join(dir, "global"), 0o700))
	if CheckMoveBack(data, dir) == nil || MoveBack(data, dir) == nil || read(data, "base") == "" {
		t.Error("two databases are mixed")
	}
}

func TestKillWatch(t *testing.T) {
	dir := t.TempDir()
	state := func(s string) {
		must(t, os.WriteFile(filepath.Join(dir, pidFile), []byte("1\n\n\n\n\n\n\n"+s+"\n"), 0o600))
	}
	var w KillWatch
	defer w.Close()
	if state("ready   "); w.Killed(dir, 0) || w.Killed(dir, SilenceLimit) {
		t.Error("a server that nobody has stopped may be paused")
	}
	if state("stopping"); w.Killed(dir, 0) || w.Killed(dir, SilenceLimit-1) {
		t.Error("too early")
	}
	if read(dir, pidFile); w.Killed(dir, SilenceLimit) {
		t.Error("it has just checked its PID file")
	}
	if !w.Killed(dir, 2*SilenceLimit) {
		t.Error("it has been silent")
	}
	if must(t, os.Remove(filepath.Join(dir, pidFile))); w.Killed(dir, 3*SilenceLimit) || w.Watching() {
		t.Error("it has shut down")
	}
}
