// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/internal/manual"
)

// TestBackups follows docs/guides/backup.md. The primary is killed during an S3 outage. Then the cluster is restored three
// ways: to the latest commit, to a point in time within the outage, and without pgquorum.
func TestBackups(t *testing.T) {
	s := startS3(t, "")
	tc := startCluster(t, clusterOptions{
		project: "pgq-backups", port: 25581, shippedCaps: true,
		env: s.env(),
	})
	p := newDocShell(t, append(tc.Environ(), "NODE=pg1"))
	p.run("backup-enable")
	tc.waitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	tc.addNote("before")

	primary := tc.primary()
	tc.must(s.Fault("away", -1))
	tc.addNote("away")
	ctx, cancel := tc.withTimeout(time.Minute)
	defer cancel()
	st, err := tc.AnyStatus(ctx)
	tc.must(err)
	tc.must(tc.container(primary).Kill(ctx))
	_, err = tc.waitEpoch(ctx, st.Epoch)
	tc.must(err)
	tc.addNote("failover")
	moment, err := tc.sql(ctx, tc.primary(), "SELECT clock_timestamp()")
	tc.must(err)
	all := tc.addNote("later")
	tc.must(tc.container(primary).Restart(ctx))
	tc.must(s.Fault("away", 0))
	h := tc.ledger.Stop()
	tc.waitArchived(s.local)

	if output, folder := p.run("backup-list"), s.originalFolder(tc); !strings.Contains(output, folder) {
		t.Errorf("the list of backups lacks %s:\n%s", folder, output)
	}
	second := tc.restoreInto(func() { restoreLatest(p) }, all)
	if output := p.run("restore-status"); !strings.Contains(output, "redundant yes") {
		t.Errorf("the status of the restored cluster:\n%s", output)
	}
	rep, err := tc.ledger.Verify(tc.ctx, h)
	tc.must(err)
	tc.must(rep.Missing())
	t.Logf("%d acknowledged rows are in the restored cluster", rep.Acknowledged)
	tc.must(second.Down(tc.ctx, true))
	tc.restoreInto(func() { p.run("restore-start", exampleTarget, "'"+s.originalFolder(tc)+"@"+moment+"'") }, "before away failover")
	s.restoreByHand(tc, s.originalFolder(tc), all, func(string) {})
}

// exampleTarget is the recovery target that the guide shows.
const exampleTarget = "2026-12-17T05:59:00+01:00"

// restoreLatest stops the cluster, and restores all that it has archived into the project "restored".
func restoreLatest(p *docShell) {
	p.t.Helper()
	p.run("restore-stop")
	p.run("restore-start", exampleTarget, "latest")
}

// TestLastChanges: a restore includes what was committed, or put into the store, just before `docker compose down`.
func TestLastChanges(t *testing.T) {
	onlyVariants(t)
	s := startS3(t, "")
	tc := startIdleCluster(t, clusterOptions{project: "pgq-last-changes", port: 26681, shippedCaps: true, env: s.env()})
	p := newDocShell(t, tc.Environ())
	tc.waitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	objects := func() string {
		list, err := s.local.List(tc.ctx, "")
		tc.must(err)
		return fmt.Sprint(list)
	}
	old := objects()
	tc.addNote("before")
	tc.must(docker.Wait(deadline(t, time.Minute), "a periodic upload", func(context.Context) error { // so the next upload is 10 s away
		return errorIf(objects() == old, "the bucket is as it was")
	}))
	all := tc.addNote("last")
	tc.execOnPrimary("pgquorum store put colour blue && pgquorum store put lock held --ttl 1h")
	second := tc.restoreInto(func() { restoreLatest(p) }, all)
	second.waitOutput(second.otherNode(second.primary()), "pgquorum store get colour", "blue", 0)
	second.checkOutput(second.primary(), 0, "pgquorum store list '' | grep -c .", "1")
}

// TestTableBack restores a dropped table through a temporary node, keeping what was written after the drop.
func TestTableBack(t *testing.T) {
	onlyVariants(t)
	s := startS3(t, "")
	tc := startIdleCluster(t, clusterOptions{project: "pgq-table-back", port: 26781, shippedCaps: true, env: s.env()})
	tc.waitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	ask := func(sql string) string {
		t.Helper()
		answer, err := tc.sql(tc.ctx, tc.primary(), sql)
		tc.must(err)
		return answer
	}
	ask("CREATE ROLE shop LOGIN; GRANT CREATE ON SCHEMA public TO shop; SET ROLE shop; CREATE TABLE invoices AS SELECT generate_series(1, 1000) id")
	moment := ask("SELECT clock_timestamp()")
	ask("DROP TABLE invoices")
	all := tc.addNote("after the drop")
	tc.waitArchived(s.local)

	p := newDocShell(t, append(tc.Environ(), "BACKUP="+s.address, "AWS_ACCESS_KEY_ID="+s3KeyID, "AWS_SECRET_ACCESS_KEY="+s3Secret, "MOMENT="+moment,
		"IMAGE="+tc.image, "PRIMARY="+tc.primary(), "OWNER=shop", "DATABASE=postgres", "TABLE=invoices"))
	t.Cleanup(func() { // after a failure
		_, _ = docker.Command(context.Background(), "rm", "-f", "beside")
		_, _ = docker.Command(context.Background(), "volume", "rm", "beside")
	})
	p.run("restore-table-start")
	tc.must(docker.Wait(deadline(t, time.Minute), "the restore", func(ctx context.Context) error {
		_, err := docker.Command(ctx, "exec", "beside", "pgquorum", "health", "--ready")
		return err
	}))
	p.run("restore-table-copy")
	p.run("restore-table-remove")
	if n := ask("SELECT count(*) FROM invoices"); n != "1000" {
		t.Errorf("%s rows are back", n)
	}
	tc.waitNotesOnAllNodes(all)
}

// originalFolder is the backup folder of the original cluster.
func (s *s3Store) originalFolder(tc *testCluster) string {
	tc.t.Helper()
	lines, err := s.local.List(tc.ctx, "lines/")
	tc.must(err)
	for _, l := range lines {
		id := strings.TrimSuffix(strings.TrimPrefix(l.Key, "lines/"), ".json")
		if list, err := s.local.List(tc.ctx, id+"/wal/00000003.history"); err == nil && len(list) > 0 { // the restored one had no failover
			return id
		}
	}
	tc.t.Fatalf("no backup repository had a failover: %v", lines)
	return ""
}

// restoreByHand restores a folder with plain Postgres on a copy of the bucket, which prepare gets first.
func (s *s3Store) restoreByHand(tc *testCluster, line, notes string, prepare func(copied string)) {
	dir := tc.t.TempDir()
	objects, err := s.local.List(tc.ctx, "")
	tc.must(err)
	for _, o := range objects {
		tc.must(s.download(o.Key, filepath.Join(dir, o.Key)))
	}
	prepare(dir)
	_, err = docker.Command(tc.ctx, "run", "--rm", "-v", dir+":/backup", "--entrypoint", "chown", tc.image, "-R", "postgres", "/backup")
	tc.must(err)
	files, err := s.local.List(tc.ctx, line+"/backups/")
	tc.must(err)
	base := strings.TrimSuffix(filepath.Base(files[len(files)-1].Key), ".json")
	block := manual.Block(tc.t, "restore-by-hand")
	c := startContainer(tc.t, docker.Options{
		Image: tc.image, Env: []string{"LINE=" + line, "BACKUP=" + base},
		Flags: []string{"-u", "postgres", "-v", dir + ":/backup", "--entrypoint", "bash"}, Args: []string{"-ec", block},
	})
	waitLocalLogin(tc.t, c)
	if got := execIn(tc, c, "psql -XAtqU postgres -c \""+listNotes+"\""); got != notes {
		tc.t.Errorf("by hand: %q, not %q", got, notes)
	}
}

// restoreBaseBackupByHand restores a file of pg_basebackup, and undoes that.
func restoreBaseBackupByHand(tc *testCluster) {
	p := newDocShell(tc.t, tc.Environ())
	before := tc.addNote("before")
	tc.waitNotesOnAllNodes(before) // pg2 may be a standby
	p.setEnv("NODE", "pg2")
	p.run("basebackup-create")
	since := tc.addNote("since")
	restored, err := tc.Sibling(tc.ctx, "restored", tc.image)
	tc.must(err)
	tc.t.Cleanup(func() {
		if err := restored.Discard(context.Background()); err != nil {
			tc.t.Error(err)
		}
	})
	p.setEnv("NODE", "pg1")
	p.run("basebackup-restore")
	second := *tc
	second.Stack = restored
	second.waitRedundant(90 * time.Second)
	second.waitNotesOnAllNodes(before)
	p.run("restore-undo")
	tc.waitRedundant(90 * time.Second)
	tc.waitNotesOnAllNodes(since)
}
