// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestWALAfterSwitchpointIsNotRestored: a failed primary's WAL after the switchpoint is not restored. The target
// timeline is given by number, because Postgres probes for the latest only up to the first gap (PROTOCOL 19.9).
func TestWALAfterSwitchpointIsNotRestored(t *testing.T) {
	w := newWALSim(t, 1)
	w.write(w.nodes[0], 5*tinySegment)
	for range 6 {
		w.ship()
	}
	w.lineage.Before, w.lineage.Timeline = cluster.History{{Timeline: 1, Switch: 3*tinySegment + 8}}, 3
	if err := (&shipper{repo: w.repo, dir: w.nodes[1].dir, lineage: w.lineage, now: time.Now}).initialize(t.Context(), 3*tinySegment+8); err != nil {
		t.Fatal(err)
	}
	names, err := w.repo.listWAL(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	lin, err := w.repo.latestLineage(t.Context(), names)
	if err != nil || lin.Timeline != 3 || len(lin.Before) != 1 {
		t.Fatalf("%+v, %v", lin, err)
	}
	dir := t.TempDir()
	settings, done, err := (&RestorePlan{Line: w.repo, lineage: lin}).StartRecovery(t.Context(), dir, "pgquorum")
	if err != nil || !slices.Contains(settings, "recovery_target_timeline=3") {
		t.Errorf("%s, %v", settings, err)
	}
	defer done()
	f := newFetcher(w.repo, lin, t.TempDir())
	for name, want := range map[string]string{
		"000000010000000000000002": strings.Repeat("\x01", tinySegment),
		"000000010000000000000003": strings.Repeat("\x01", 8) + strings.Repeat("\x00", tinySegment-8),
		"000000010000000000000004": "",
		"000000030000000000000003": "",
	} {
		to := filepath.Join(dir, "got")
		err := f.deliver(t.Context(), name, to)
		if got, _ := readAndRemove(to); got != want || (err == nil) != (want != "") {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}

// readAndRemove reads a file, and deletes it.
func readAndRemove(path string) (string, error) {
	text, err := os.ReadFile(path)
	_ = os.Remove(path)
	return string(text), err
}

// TestOtherRepositories: a client of the restore's socket gets no WAL of another cluster in the same bucket.
func TestOtherRepositories(t *testing.T) {
	w := newWALSim(t, 1)
	if err := w.repo.putCompressed(t.Context(), "other/wal/x"+zstdSuffix, strings.NewReader("secret"), bucket.Options{}); err != nil {
		t.Fatal(err)
	}
	f := newFetcher(w.repo, w.lineage, t.TempDir())
	if err := f.deliver(t.Context(), "../../other/wal/x", filepath.Join(t.TempDir(), "got")); !errors.Is(err, errAbsent) {
		t.Errorf("it looked there: %v", err)
	}
}

// TestUnreachableIsNotAbsent: recovery ends at a missing segment, so an unreachable bucket must give a different result
// (PROTOCOL 19.9).
func TestUnreachableIsNotAbsent(t *testing.T) {
	w := newWALSim(t, 1)
	w.write(w.nodes[0], 5*tinySegment)
	for range 6 {
		w.ship()
	}
	f := newFetcher(w.repo, w.lineage, t.TempDir())
	to := filepath.Join(t.TempDir(), "got")
	w.bucket.unreachable = true
	if _, err := f.fetchOnce(t.Context(), w.lineage.segmentName(2), to); err == nil || errors.Is(err, errAbsent) {
		t.Errorf("the bucket is unreachable: %v", err)
	}
	w.bucket.unreachable = false
	if _, err := f.fetchOnce(t.Context(), w.lineage.segmentName(9), to); !errors.Is(err, errAbsent) {
		t.Errorf("there is no such file: %v", err)
	}
}

// completingBucket completes a segment just after it was first requested.
type completingBucket struct {
	*memBucket
	key   string
	whole []byte
}

func (c completingBucket) Get(ctx context.Context, key string) (io.ReadCloser, bucket.Info, error) {
	defer func() { c.objects[c.key] = c.whole }()
	return c.memBucket.Get(ctx, key)
}

// TestCompletedMeanwhile: a restore beside a running cluster does not miss a segment whose partial copy was just
// deleted.
func TestCompletedMeanwhile(t *testing.T) {
	w := newWALSim(t, 1)
	w.write(w.nodes[0], 5*tinySegment)
	for range 6 {
		w.ship()
	}
	name := w.lineage.segmentName(2)
	key := w.repo.walKey(name)
	w.repo.bucket = completingBucket{w.bucket, key, w.bucket.objects[key]}
	delete(w.bucket.objects, key)
	if _, err := newFetcher(w.repo, w.lineage, t.TempDir()).fetchOnce(t.Context(), name, filepath.Join(t.TempDir(), "got")); err != nil {
		t.Error(err)
	}
}

// TestReplayProgress: the count follows the requests of Postgres, never goes back, and ends at its total.
func TestReplayProgress(t *testing.T) {
	w := newWALSim(t, 1)
	f, got := newFetcher(w.repo, w.lineage, t.TempDir()), ""
	f.from, f.until, f.replayed = tinySegment+4, 4*tinySegment, func(done, total int64) { got += fmt.Sprintf(" %d/%d", done, total) }
	for _, n := range []uint64{1, 2, 3, 2, 5} {
		if err := f.deliver(t.Context(), w.lineage.segmentName(n), filepath.Join(f.spool, "out")); !errors.Is(err, errAbsent) {
			t.Fatal(err)
		}
	}
	if got != " 0/188 60/188 124/188 124/188 188/188" {
		t.Error(got)
	}
}

// TestSearchedSegmentsAreKept: recovery does not download again what the search for its target has, while there is space.
func TestSearchedSegmentsAreKept(t *testing.T) {
	w := newWALSim(t, 1)
	w.write(w.nodes[0], 3*tinySegment)
	w.ship()
	f := newFetcher(w.repo, w.lineage, t.TempDir())
	f.keepBytes = tinySegment
	for n := uint64(1); n <= 2; n++ {
		name := w.lineage.segmentName(n)
		got := f.prefetch(t.Context(), name)
		<-got.done
		delete(f.downloads, name)
		if err := errors.Join(got.err, f.keepOrRemove(name, got)); err != nil {
			t.Fatal(err)
		}
		_, err := os.Stat(filepath.Join(f.spool, name))
		if kept := n == 1; (err == nil) != kept || (f.downloads[name] == got) != kept {
			t.Errorf("segment %d: %v, %v", n, err, f.downloads)
		}
	}
}
