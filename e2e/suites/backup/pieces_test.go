// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestPieces: small commits cause small uploads, from which they are restored after all nodes were killed. A hole among them is
// an error, with and without pgquorum.
func TestPieces(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := harness.StartS3(t, "")
	tc := harness.StartIdleCluster(t, harness.Options{ShippedCaps: true, Env: s.Env()})
	tc.WaitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	folder := s.Folders(tc)[0]
	tc.WaitArchived(s.Local)
	tc.ExecOnPrimary(`psql -XqU postgres -c "CREATE TABLE noise WITH (autovacuum_enabled = off) AS SELECT gen_random_uuid() FROM generate_series(1, 50000)"`)
	var notes []string
	var pieces []bucket.Info
	for _, note := range []string{"first", "second", "third"} {
		notes = append(notes, tc.AddNote(note))
		pieces = append(pieces, waitPiece(s, tc, folder))
	}
	if pieces[1].Size+pieces[2].Size > 300_000 { // the noise has 800 kB
		t.Errorf("the uploads repeat the segment: %v", pieces)
	}
	_, err := tc.Compose(tc.Ctx, "kill")
	tc.Must(err)
	requireNotes(tc, startRestore(t, s, tc.Image, "latest"), notes[2])
	var copied string
	restoreByHand(s, tc, folder, notes[2], func(dir string) { copied = dir; cutFinely(tc, filepath.Join(dir, folder)) })

	tc.Must(s.Local.Delete(tc.Ctx, pieces[1].Key))
	harness.WaitLog(t, startRestore(t, s, tc.Image, "latest"), "lacks the object "+pieces[1].Key, 1)
	requireNotes(tc, startRestore(t, s, tc.Image, "partial"), notes[0])
	harness.WaitLog(t, harness.StartContainer(t, docker.Options{
		Image: tc.Image, Env: []string{"LINE=" + folder, "BACKUP=*"}, Flags: []string{"-u", "postgres", "-v", copied + ":/backup", "--entrypoint", "bash"},
		Args: []string{"-c", "rm $(ls /backup/$LINE/part/* | sed -n 9p)\n" + manual.Block(t, "restore-by-hand") + "\nsleep infinity"},
	}), "exited with exit code 200", 1)
}

// waitPiece returns the piece that holds the end of what is committed now.
func waitPiece(s *harness.S3Store, tc *harness.Cluster, folder string) (last bucket.Info) {
	end, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "SELECT lpad(upper(to_hex(file_offset)), 8, '0') FROM pg_walfile_name_offset(pg_current_wal_flush_lsn())")
	tc.Must(err)
	tc.Eventually("a piece up to "+end, func(ctx context.Context) error {
		all, err := s.Local.List(ctx, folder+"/part/")
		if err == nil && len(all) > 0 {
			last = all[len(all)-1]
		}
		return harness.ErrorIf(last.Key[strings.LastIndexByte(last.Key, '-')+1:] < end, fmt.Sprint(all, err))
	})
	return last
}

// startRestore restores a target into a cluster of one node, which does not write to the store.
func startRestore(t *testing.T, s *harness.S3Store, image, target string) docker.Container {
	return harness.StartContainer(t, docker.Options{Image: image, Flags: []string{"-h", "beside"}, Env: []string{
		"PGQUORUM_PEERS=beside", "PGQUORUM_SECRET=" + rand.Text() + rand.Text(), "POSTGRES_PASSWORD=unused", "PGQUORUM_ALLOW_EPHEMERAL=1",
		"AWS_ACCESS_KEY_ID=" + harness.S3KeyID, "AWS_SECRET_ACCESS_KEY=" + harness.S3Secret, "PGQUORUM_RESTORE_FROM=" + s.Address, "PGQUORUM_RESTORE=" + target,
	}})
}

func requireNotes(tc *harness.Cluster, c docker.Container, want string) {
	tc.T.Helper()
	tc.Eventually("the restore", func(ctx context.Context) error {
		_, err := docker.Command(ctx, "exec", c.ID, "pgquorum", "health", "--ready")
		return err
	})
	if got := harness.ExecIn(tc, c, `psql -XAtqU postgres -c "`+harness.ListNotes+`"`); got != want {
		tc.T.Errorf("restored: %q, not %q", got, want)
	}
}

// cutFinely stores a folder's base backup and its unfinished segment in more than 1,000 objects each. Some pieces overlap.
func cutFinely(tc *harness.Cluster, folder string) {
	const count = 1100
	take := func(pattern string) (first string, joined []byte) {
		files, _ := filepath.Glob(filepath.Join(folder, pattern))
		for _, f := range files {
			text, err := os.ReadFile(f)
			tc.Must(err)
			tc.Must(os.Remove(f))
			joined = append(joined, text...)
		}
		return files[0], joined
	}
	name, archive := take("base/*/base.tar.zst.000")
	for i, part := range slices.Collect(slices.Chunk(archive, len(archive)/count)) {
		tc.Must(os.WriteFile(fmt.Sprintf("%s%03d", strings.TrimSuffix(name, "000"), i), part, 0o644))
	}
	name, compressed := take("part/*")
	name, _, _ = strings.Cut(name, ".00000000-")
	decoder, _ := zstd.NewReader(nil)
	defer decoder.Close()
	encoder, _ := zstd.NewWriter(nil)
	wal, err := decoder.DecodeAll(compressed, nil)
	tc.Must(err)
	for from, step := 0, len(wal)/count; from < len(wal); from += step {
		to := min(from+step, len(wal))
		if from/step%100 < 2 {
			to = min(to+7, len(wal))
		}
		tc.Must(os.WriteFile(fmt.Sprintf("%s.%08X-%08X.zst", name, from, to), encoder.EncodeAll(wal[from:to], nil), 0o644))
	}
}
