// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// stoppedTrial runs a trial restore whose replay does not end by itself. Once that has begun, something happens to the volume, and the
// replay must be stopped. The volume is a link into /dev/shm, because the disk of the tests may not have a fifth free.
func stoppedTrial(t *testing.T, happen func(volume string) error) (*Archiver, *Line) {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "pgq")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	volume := filepath.Join(dir, "volume")
	if err := os.Symlink(dir, volume); err != nil {
		t.Fatal(err)
	}
	w, control := newWorld(t, 1), string(pgtest.ControlFile(5))
	w.write(w.nodes[0], 3*tiny)
	for range 4 {
		w.ship()
	}
	b := withFile(t, w.line, "global/pg_control", control, control)
	if err := w.line.finish(t.Context(), &b, w.of, func(int64) {}); err != nil {
		t.Fatal(err)
	}
	limit, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	replays := false
	a := &Archiver{Setup: Setup{TrialDir: filepath.Join(volume, "trial")}, Bucket: w.bucket, Log: slog.New(slog.NewTextHandler(t.Output(), nil))}
	a.Run = func(ctx context.Context, _ []string, _ string) (string, error) {
		replays = ctx.Err() == nil
		if err := happen(volume); err != nil {
			t.Fatal(err)
		}
		<-ctx.Done()
		return "", ctx.Err()
	}
	if err := a.tryRestore(limit, w.line, func(string) {}); err != nil || !replays || limit.Err() != nil {
		t.Fatalf("the replay has begun: %t; it went on until the test ended it: %t", replays, limit.Err() != nil)
	}
	return a, w.line
}

// TestTrialWatchesItsRoom: a replay takes room that nobody knows before. So it goes on only while the volume says that there is some
// (PROTOCOL 19.6). Here it says nothing any more. TestContractTrialOnAFullDisk has a volume that can be filled.
func TestTrialWatchesItsRoom(t *testing.T) { stoppedTrial(t, os.Remove) }

// TestTrialFindsNothing: if no restore could even begin, the trial has failed.
func TestTrialFindsNothing(t *testing.T) {
	a := idle(t)
	l, err := a.open(t.Context(), Scene{Cluster: "0123456789abcdef"})
	if err != nil {
		t.Fatal(err)
	}
	if err := a.tryRestore(t.Context(), l, func(string) {}); err != nil {
		t.Fatal(err)
	}
	var got trial
	if err := readJSON(t.Context(), a.Bucket, l.trialKey(), &got); err != nil || got.trouble() == "" {
		t.Errorf("%+v, %v", got, err)
	}
}

// TestFailedTrialKeepsOldBackups: while the newest backup cannot be restored, an old one may be the last good one (PROTOCOL 19.7).
func TestFailedTrialKeepsOldBackups(t *testing.T) {
	w := newWorld(t, 1)
	for i, id := range []string{"a", "b"} {
		at := time.Now().Add(time.Duration(i-10) * time.Hour)
		b := Base{ID: id, Began: at, Ended: at, Start: cluster.Position{Timeline: 1, LSN: tiny}, End: cluster.Position{Timeline: 1, LSN: tiny + 8}}
		if err := w.line.writeJSON(t.Context(), w.line.baseFile(id), b, false); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		last trial
		want int
	}{{trial{Error: "it does not start"}, 2}, {trial{}, 1}} {
		if err := w.line.writeJSON(t.Context(), w.line.trialKey(), c.last, false); err != nil {
			t.Fatal(err)
		}
		said := w.line.sweep(t.Context(), w.of, time.Hour)
		if left, err := w.line.Bases(t.Context()); err != nil || len(left) != c.want {
			t.Errorf("after the trial %+v, %d backups are left, want %d (%v, %v)", c.last, len(left), c.want, said, err)
		}
	}
}
