// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestReleasedBackups restores a release's base backup up to a commit in the unfinished segment: before and after an
// update. In the middle of a rolling update, the release can restore it too.
func TestReleasedBackups(t *testing.T) {
	needs.Declare(t, needs.Long)
	for _, r := range release.All() {
		if r != release.Format1 {
			t.Run(r.Commit, func(t *testing.T) { restoreAcrossUpdate(t, r) })
		}
	}
}

func restoreAcrossUpdate(t *testing.T, r release.Release) {
	s := harness.StartS3(t, "")
	old := harness.StartReleasedCluster(t, r, harness.Options{Image: harness.ReleasedImage(t, r), Env: s.Env(), Minutes: 15}, filepath.Join(t.TempDir(), "secrets"))
	old.WaitBackupStatus(func(line string) bool {
		return strings.Contains(line, "; restore test passed on ") || strings.Contains(line, "; restored as a trial on ") // 0.1.0
	})
	folder := s.Folders(old)[0]
	restore := func(image, target, notes string) {
		c := startRestore(t, s, image, target)
		requireNotes(old, c, notes)
		old.Must(c.Kill(old.Ctx))
	}
	hasPieces := r.Level >= cluster.LevelPieces
	before := addArchivedNote(s, old, "before-the-update", hasPieces)
	moment, err := old.SQL(old.Ctx, old.PrimaryNode(), "SELECT clock_timestamp()")
	old.Must(err)
	restore(harness.Image(), "latest", before)
	restoreByHand(s, old, folder, before, func(string) {})

	updated := old.WithImage(harness.Image())
	if r.Rolls() {
		node := old.OtherNode(old.PrimaryNode())
		old.Must(updated.Up(old.Ctx, node))
		old.AwaitRedundancy()
		old.SwitchOverTo(node)
		restore(old.Image, "latest", addArchivedNote(s, old, "during-the-update", hasPieces))
	}
	_, err = old.Compose(old.Ctx, "stop")
	old.Must(errors.Join(err, updated.Up(old.Ctx, old.Nodes()...)))
	old.AwaitRedundancy()
	old.Eventually("the update to end", func(context.Context) error { return harness.ErrorIf(old.StatusDoc().Update != "", "it goes on") })
	after := addArchivedNote(s, old, "after-the-update", true)
	_, err = old.Compose(old.Ctx, "kill")
	old.Must(err)
	if bases, err := s.Local.List(old.Ctx, folder+"/backups/"); len(bases) != 1 {
		t.Fatalf("the release's base backup is not the only one: %v, %v", bases, err)
	}
	restore(harness.Image(), "latest", after)
	restore(harness.Image(), moment, before)
}

// addArchivedNote returns the notes, once the new one is in a piece, or else in a padded copy of its segment.
func addArchivedNote(s *harness.S3Store, tc *harness.Cluster, note string, inPiece bool) string {
	notes, mark := tc.AddNote(note), "committed "+note
	_, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "SELECT pg_logical_emit_message(true, '', repeat('"+mark+"', 2))") // a page header may split one
	tc.Must(err)
	tc.Eventually(note+" is archived", func(ctx context.Context) error {
		all, err := s.Local.List(ctx, s.Folders(tc)[0]+"/part/")
		for _, o := range all {
			z, _ := zstd.NewReader(strings.NewReader(s.ReadObject(tc, o.Key)))
			wal, _ := io.ReadAll(z)
			if z.Close(); strings.Contains(string(wal), mark) && strings.Contains(filepath.Base(o.Key), "-") == inPiece {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("it is not in %v", all))
	})
	return notes
}
