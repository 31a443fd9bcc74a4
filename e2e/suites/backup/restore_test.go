// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestBackups follows docs/guides/backup.md. The primary is killed during an S3 outage. Then the cluster is restored three
// ways: to the latest commit, to a point in time within the outage, and without pgquorum.
func TestBackups(t *testing.T) {
	s := harness.StartS3(t, "")
	tc := harness.StartCluster(t, harness.Options{
		ShippedCaps: true,
		Env:         s.Env(),
	})
	p := harness.NewDocShell(t, append(tc.Environ(), "NODE=pg1"))
	p.Run("backup-enable")
	tc.WaitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	tc.AddNote("before")

	primary := tc.PrimaryNode()
	tc.Must(s.Fault("away", -1))
	tc.AddNote("away")
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	st, err := tc.AnyStatus(ctx)
	tc.Must(err)
	tc.Must(tc.ContainerOf(primary).Kill(ctx))
	_, err = tc.WaitEpoch(ctx, st.Epoch)
	tc.Must(err)
	tc.AddNote("failover")
	moment, err := tc.SQL(ctx, tc.PrimaryNode(), "SELECT clock_timestamp()")
	tc.Must(err)
	all := tc.AddNote("later")
	tc.Must(tc.ContainerOf(primary).Restart(ctx))
	tc.Must(s.Fault("away", 0))
	h := tc.Ledger.Stop()
	tc.WaitArchived(s.Local)

	if output, folder := p.Run("backup-list"), originalFolder(s, tc); !strings.Contains(output, folder) {
		t.Errorf("the list of backups lacks %s:\n%s", folder, output)
	}
	second := tc.RestoreInto(func() { harness.RestoreLatest(p) }, all)
	if output := p.Run("restore-status"); !strings.Contains(output, "redundant yes") {
		t.Errorf("the status of the restored cluster:\n%s", output)
	}
	rep, err := tc.Ledger.Verify(tc.Ctx, h)
	tc.Must(err)
	tc.Must(rep.Missing())
	t.Logf("%d acknowledged rows are in the restored cluster", rep.Acknowledged)
	tc.Must(second.Down(tc.Ctx, true))
	tc.RestoreInto(func() { p.Run("restore-start", harness.ExampleTarget, "'"+moment+"'") }, "before away failover")
	restoreByHand(s, tc, originalFolder(s, tc), all, func(string) {})
}

// TestLastChanges: a restore includes what was committed, or put into the store, just before `docker compose down`.
func TestLastChanges(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := harness.StartS3(t, "")
	tc := harness.StartIdleCluster(t, harness.Options{ShippedCaps: true, Env: s.Env()})
	p := harness.NewDocShell(t, tc.Environ())
	tc.WaitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	objects := func() string {
		list, err := s.Local.List(tc.Ctx, "")
		tc.Must(err)
		return fmt.Sprint(list)
	}
	old := objects()
	tc.AddNote("before")
	tc.Must(docker.Wait(harness.Deadline(t, harness.HangTimeout), "a periodic upload", func(context.Context) error { // so the next upload is 10 s away
		return harness.ErrorIf(objects() == old, "the bucket is as it was")
	}))
	all := tc.AddNote("last")
	tc.ExecOnPrimary("pgquorum store put colour blue && pgquorum store put lock held --ttl 1h")
	second := tc.RestoreInto(func() { harness.RestoreLatest(p) }, all)
	second.WaitOutput(second.OtherNode(second.PrimaryNode()), "pgquorum store get colour", "blue", 0)
	second.CheckOutput(second.PrimaryNode(), 0, "pgquorum store list '' | grep -c .", "1")
}

// originalFolder is the backup folder of the original cluster.
func originalFolder(s *harness.S3Store, tc *harness.Cluster) string {
	tc.T.Helper()
	lines, err := s.Local.List(tc.Ctx, "lines/")
	tc.Must(err)
	for _, l := range lines {
		id := strings.TrimSuffix(strings.TrimPrefix(l.Key, "lines/"), ".json")
		if list, err := s.Local.List(tc.Ctx, id+"/wal/00000003.history"); err == nil && len(list) > 0 { // the restored one had no failover
			return id
		}
	}
	tc.T.Fatalf("no backup repository had a failover: %v", lines)
	return ""
}

// restoreByHand restores a folder with plain Postgres on a copy of the bucket, which prepare gets first.
func restoreByHand(s *harness.S3Store, tc *harness.Cluster, line, notes string, prepare func(copied string)) {
	dir := tc.T.TempDir()
	objects, err := s.Local.List(tc.Ctx, "")
	tc.Must(err)
	for _, o := range objects {
		tc.Must(s.Download(o.Key, filepath.Join(dir, o.Key)))
	}
	prepare(dir)
	_, err = docker.Command(tc.Ctx, "run", "--rm", "-v", dir+":/backup", "--entrypoint", "chown", tc.Image, "-R", "postgres", "/backup")
	tc.Must(err)
	files, err := s.Local.List(tc.Ctx, line+"/backups/")
	tc.Must(err)
	base := strings.TrimSuffix(filepath.Base(files[len(files)-1].Key), ".json")
	block := manual.Block(tc.T, "restore-by-hand")
	c := harness.StartContainer(tc.T, docker.Options{
		Image: tc.Image, Env: []string{"LINE=" + line, "BACKUP=" + base},
		Flags: []string{"-u", "postgres", "-v", dir + ":/backup", "--entrypoint", "bash"}, Args: []string{"-ec", block},
	})
	harness.WaitLocalLogin(tc.T, c)
	if got := harness.ExecIn(tc, c, "psql -XAtqU postgres -c \""+harness.ListNotes+"\""); got != notes {
		tc.T.Errorf("by hand: %q, not %q", got, notes)
	}
}

// TestBaseBackupByHand restores a file of pg_basebackup, and undoes that.
func TestBaseBackupByHand(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, harness.Options{ShippedCaps: true})
	p := harness.NewDocShell(t, tc.Environ())
	before := tc.AddNote("before")
	tc.WaitNotesOnAllNodes(before) // pg2 may be a standby
	p.SetEnv("NODE", "pg2")
	p.Run("basebackup-create")
	since := tc.AddNote("since")
	second := tc.NewSibling("restored")
	p.SetEnv("NODE", "pg1")
	p.Run("basebackup-restore")
	second.AwaitRedundancy()
	second.WaitNotesOnAllNodes(before)
	p.Run("restore-undo")
	tc.AwaitRedundancy()
	tc.WaitNotesOnAllNodes(since)
}
