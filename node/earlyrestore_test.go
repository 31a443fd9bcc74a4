// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/pgquorum/pgquorum/pgctl"
)

// fakeRestore downloads at once, and records what happens after that.
type fakeRestore struct {
	dir              string
	fetchErr         error
	recovered, ended bool // recovery has run; the function that ends it was called
}

func (f *fakeRestore) begin(t *testing.T) *earlyRestore {
	f.dir = t.TempDir()
	r := beginEarlyRestore(t.Context(), restoreSteps{
		storeFile: filepath.Join(f.dir, "store"),
		restore: func(ctx context.Context, fetch pgctl.FetchBackup) error {
			_, _, err := fetch(ctx, "", nil)
			f.recovered = err == nil
			return err
		},
		fetch: func(show func(string), storeFile string) pgctl.FetchBackup {
			return func(context.Context, string, func(uint32, string) (string, error)) ([]string, func() error, error) {
				show("downloaded")
				return nil, func() error { f.ended = true; return nil }, errors.Join(f.fetchErr, os.WriteFile(storeFile, nil, 0o600))
			}
		},
	}, slog.New(slog.DiscardHandler))
	synctest.Wait()
	return r
}

func (f *fakeRestore) files() (names []string) {
	entries, _ := os.ReadDir(f.dir)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func TestEarlyRestoreWaitsForTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f fakeRestore
		r := f.begin(t)
		if !r.isRunning() || f.recovered || slices.Contains(f.files(), "store") {
			t.Fatalf("before the order: %+v with the files %q", f, f.files())
		}
		shown := ""
		err := r.finish(t.Context(), func(note string) { shown = note })
		if err != nil || !f.recovered || shown != "downloaded" || !slices.Equal(f.files(), []string{"store"}) {
			t.Errorf("after the order: %v, %+v with the files %q and the note %q", err, f, f.files(), shown)
		}
	})
}

func TestAbandonedEarlyRestoreLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f fakeRestore
		r := f.begin(t)
		r.abandon()
		if r.isRunning() || f.recovered || !f.ended || len(f.files()) > 0 {
			t.Errorf("%+v with the files %q", f, f.files())
		}
	})
}

func TestFailedEarlyRestoreDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := fakeRestore{fetchErr: errors.New("the bucket is not up yet")}
		if r := f.begin(t); r.isRunning() || len(f.files()) > 0 {
			t.Errorf("it counts as running, or has left %q", f.files())
		}
	})
}
