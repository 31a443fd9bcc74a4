// SPDX-License-Identifier: Apache-2.0

package major_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/major"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

func makeDataDir(dir string) error {
	return errors.Join(os.MkdirAll(filepath.Join(dir, "global"), 0o700),
		os.WriteFile(filepath.Join(dir, "global/pg_control"), pgtest.ControlFile(uint32(wal.StateShutDown)), 0o600))
}

// TestInitNewReusesEmptyDirectory: initdb runs again only if the earlier directory is not what it would make.
func TestInitNewReusesEmptyDirectory(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(earlier, next *major.Upgrade)
		initdbs int
	}{
		"kept":              {func(_, _ *major.Upgrade) {}, 1},
		"copied":            {func(_, next *major.Upgrade) { next.New += ".dry" }, 1},
		"renamed superuser": {func(_, next *major.Upgrade) { next.User = "other" }, 2},
		"deleted":           {func(earlier, _ *major.Upgrade) { _ = os.Remove(filepath.Join(earlier.New, "global/pg_control")) }, 2},
		"used":              {func(earlier, _ *major.Upgrade) { _ = earlier.Link(t.Context(), 2) }, 2},
	} {
		dir, initdbs := t.TempDir(), 0
		earlier := major.Upgrade{Old: filepath.Join(dir, "old"), New: filepath.Join(dir, "new"), Work: filepath.Join(dir, "work"), User: "postgres"}
		earlier.Run = func(_ context.Context, path string, args []string) (string, error) {
			if path != "initdb" {
				return "", errors.New("it has failed midway")
			}
			initdbs++
			return "", makeDataDir(strings.TrimPrefix(args[0], "--pgdata="))
		}
		next := earlier
		// A dry run on the same node deletes the directory for settings and logs.
		if err := errors.Join(makeDataDir(earlier.Old), earlier.InitNew(t.Context(), nil), os.Remove(earlier.Work)); err != nil {
			t.Fatal(err)
		}
		c.change(&earlier, &next)
		err := next.InitNew(t.Context(), &earlier)
		_, errControl := wal.ReadControl(next.New)
		_, errWork := os.Stat(next.Work)
		if err := errors.Join(err, errControl, errWork); err != nil || initdbs != c.initdbs {
			t.Errorf("%s: initdb has run %d times, want %d: %v", name, initdbs, c.initdbs, err)
		}
	}
}
