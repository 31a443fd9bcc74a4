// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// TestOneDirectoryCountsOnce: the first official images of 18 left the link data -> . on their volumes. Who is told to move "the others"
// away would move his only copy.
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
		a := Asked{DataDir: filepath.Join(home, "18", "docker"), Major: "18", Member: true}
		f, err := inspect(a, mounts, home)
		if got := Find(a, f).Choose(a, f, true, false); err != nil || got.Adopt == nil || got.Adopt.Path != data {
			t.Errorf("a link %s: %+v, %v", name, got, err)
		}

		// PGDATA may lead through the link. Then the data are in their place.
		below, _ := filepath.Rel(filepath.Join(home, c.target), data)
		a.DataDir = filepath.Join(home, c.link, below)
		f, err = inspect(a, mounts, home)
		l := Find(a, f)
		if got := l.Choose(a, f, false, false); err != nil || len(l.Old) > 0 || got.Adopt == nil || got.Adopt.Path != a.DataDir {
			t.Errorf("PGDATA through a link %s: %+v, %+v, %v", name, l, got, err)
		}
	}
}
