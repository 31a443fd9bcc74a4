// SPDX-License-Identifier: Apache-2.0

package datamount

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/volume/origin"
)

// newMount returns a mount in the layout of Postgres 17, with a node's files and those of a single server beside them.
func newMount(t *testing.T) (root string, v Volume) {
	root = t.TempDir()
	v = Volume{DataDir: filepath.Join(root, origin.NodeDir, "data"), StateDir: filepath.Join(root, origin.NodeDir, "pgquorum")}
	for _, name := range []string{"PG_VERSION", "global/pg_control", "pgquorum-cluster/data/PG_VERSION", "pgquorum-cluster/data.old-1/PG_VERSION",
		"pgquorum-cluster/pgquorum/identity.json", "pgquorum-cluster/aside.earlier/kept"} {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := (origin.Origin{Dir: root}).Save(v.StateDir); err != nil {
		t.Fatal(err)
	}
	return root, v
}

func filesOf(root string) (names []string) {
	fs.WalkDir(os.DirFS(root), ".", func(name string, e fs.DirEntry, _ error) error {
		if !e.IsDir() {
			names = append(names, name)
		}
		return nil
	})
	slices.Sort(names)
	return names
}

// TestAsideInterrupted ends the move before each of its steps. The next start completes it, and no file is lost (PROTOCOL 9.19.c).
func TestAsideInterrupted(t *testing.T) {
	now := time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC)
	const aside = "pgquorum-cluster/aside.20270102T030405.000Z/"
	want := []string{aside + "data.old-1/PG_VERSION", aside + "data/PG_VERSION", aside + "pgquorum/identity.json", aside + "pgquorum/origin.json",
		aside + "single-server/PG_VERSION", aside + "single-server/global/pg_control", "pgquorum-cluster/aside.earlier/kept"}
	for steps, interrupted := 0, true; interrupted; steps++ {
		root, v := newMount(t)
		if !v.HasSingle() {
			t.Fatal("the single server's data is overlooked")
		}
		if err := v.OrderAside(true); err != nil {
			t.Fatal(err)
		}
		left := steps
		_, err := v.completeAside(now, func(from, to string) error {
			if left--; left < 0 {
				return errors.New("killed")
			}
			return os.Rename(from, to)
		})
		interrupted = err != nil
		if _, err := v.CompleteAside(now); err != nil {
			t.Fatal(err)
		}
		if got := filesOf(root); !slices.Equal(got, want) {
			t.Fatalf("after %d steps: %q", steps, got)
		}
	}
}

func TestAsideNeedsOrder(t *testing.T) {
	root, v := newMount(t)
	before := filesOf(root)
	elsewhere := Volume{DataDir: filepath.Join(root, "data"), StateDir: filepath.Join(root, "pgquorum")}
	if elsewhere.OrderAside(false) == nil {
		t.Error("a directory that is not the node's own would be emptied")
	}
	if moved, err := v.CompleteAside(time.Now()); moved != "" || err != nil || !slices.Equal(filesOf(root), before) {
		t.Errorf("without an order: %q, %v", moved, err)
	}
}
