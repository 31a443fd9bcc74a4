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
)

// TestBackups follows docs/backups.md. The primary is killed during an S3 outage. Then the cluster is restored three
// ways: to the latest commit, to a point in time within the outage, and without pgquorum.
func TestBackups(t *testing.T) {
	s := startS3(t, "")
	tc := startCluster(t, clusterOptions{
		project: "pgq-backups", port: 25581, shippedCaps: true,
		env: s.env(),
	})
	p := openPage(t, "backups.md", tc.Environ(), "Switch it on", "Go back to a moment", "Restore without pgquorum")
	p.runNext("up -d")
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
	end, err := tc.sql(ctx, tc.primary(), "SELECT pg_switch_wal()")
	tc.must(err)
	tc.waitBackupStatus(func(line string) bool { return strings.Contains(line, " 0 s behind") })
	t.Logf("the archive has everything up to %s; it is killed now", end)

	second := tc.restoreInto(func() { p.runNext("PGQUORUM_RESTORE=latest") }, all)
	rep, err := tc.ledger.Verify(tc.ctx, h)
	tc.must(err)
	tc.must(rep.Missing())
	t.Logf("%d acknowledged rows are in the restored cluster", rep.Acknowledged)
	tc.must(second.Down(tc.ctx, true))
	tc.restoreInto(func() {
		_, err := docker.RunIn(tc.ctx, p.dir, append(tc.Environ(), "PGQUORUM_RESTORE="+s.originalFolder(tc)+"@"+moment), "bash", "-c", p.composeShim()+"docker compose -p restored up -d")
		tc.must(err)
	}, "before away failover")
	s.restoreByHand(tc, p, all)
}

// TestLastChanges: a restore includes what was committed just before `docker compose down`.
func TestLastChanges(t *testing.T) {
	onlyVariants(t)
	s := startS3(t, "")
	tc := startIdleCluster(t, clusterOptions{project: "pgq-last-changes", port: 26681, shippedCaps: true, env: s.env()})
	p := openPage(t, "backups.md", tc.Environ(), "Go back to a moment")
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
	tc.restoreInto(func() { p.runNext("docker compose down") }, all)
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
	ask("SELECT pg_switch_wal()")
	tc.waitBackupStatus(func(line string) bool { return strings.Contains(line, " 0 s behind") })

	p := openPage(t, "backups.md", append(tc.Environ(), "BACKUP="+s.address, "AWS_ACCESS_KEY_ID="+s3KeyID, "AWS_SECRET_ACCESS_KEY="+s3Secret, "MOMENT="+moment,
		"IMAGE="+tc.image, "PRIMARY="+tc.primary(), "OWNER=shop", "DATABASE=postgres", "TABLE=invoices"), "Have a table back")
	t.Cleanup(func() { // after a failure
		_, _ = docker.Command(context.Background(), "rm", "-f", "beside")
		_, _ = docker.Command(context.Background(), "volume", "rm", "beside")
	})
	p.runNext("docker run")
	tc.must(docker.Wait(deadline(t, time.Minute), "the restore", func(ctx context.Context) error {
		_, err := docker.Command(ctx, "exec", "beside", "pgquorum", "health", "--ready")
		return err
	}))
	p.runNext("pg_dump")
	p.runNext("docker rm")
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

// restoreByHand runs the last block of the page: plain Postgres on a copy of the bucket.
func (s *s3Store) restoreByHand(tc *testCluster, p *docPage, notes string) {
	dir := tc.t.TempDir()
	objects, err := s.local.List(tc.ctx, "")
	tc.must(err)
	for _, o := range objects {
		tc.must(s.download(tc.ctx, o.Key, filepath.Join(dir, o.Key)))
	}
	_, err = docker.Command(tc.ctx, "run", "--rm", "-v", dir+":/backup", "--entrypoint", "chown", tc.image, "-R", "postgres", "/backup")
	tc.must(err)
	line := s.originalFolder(tc)
	files, err := s.local.List(tc.ctx, line+"/backups/")
	tc.must(err)
	base := strings.TrimSuffix(filepath.Base(files[0].Key), ".json")
	block := p.blocks[0]
	p.blocks = p.blocks[1:]
	c := startContainer(tc.t, docker.Options{
		Image: tc.image, Env: []string{"LINE=" + line, "BACKUP=" + base},
		Flags: []string{"-u", "postgres", "-v", dir + ":/backup", "--entrypoint", "bash"}, Args: []string{"-ec", block},
	})
	waitLocalLogin(tc.t, c)
	if got := execIn(tc, c, "psql -XAtqU postgres -c \""+listNotes+"\""); got != notes {
		tc.t.Errorf("by hand: %q, not %q", got, notes)
	}
}

// restoreBaseBackupByHand follows docs/copy.md.
func restoreBaseBackupByHand(tc *testCluster) {
	p := openPage(tc.t, "copy.md", tc.Environ())
	before := tc.addNote("before")
	tc.waitNotesOnAllNodes(before) // the page asks a standby
	p.runNext("pg_basebackup")
	since := tc.addNote("since")
	restored, err := tc.Sibling(tc.ctx, "restored", tc.image)
	tc.must(err)
	tc.t.Cleanup(func() {
		if err := restored.Discard(context.Background()); err != nil {
			tc.t.Error(err)
		}
	})
	p.runNext("tar -xz")
	second := *tc
	second.Stack = restored
	second.waitRedundant(90 * time.Second)
	second.waitNotesOnAllNodes(before)
	p.runNext("up -d")
	tc.waitRedundant(90 * time.Second)
	tc.waitNotesOnAllNodes(since)
}
