// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestLastWALAtStop stops the nodes one by one, so that the last primary has never written to the bucket and loses its
// lease before it stops. Its last commit must still be restored, on top of a base backup verified by `pgquorum backup
// --wait`.
func TestLastWALAtStop(t *testing.T) {
	s := startS3(t, "")
	tc := startIdleCluster(t, clusterOptions{project: "pgq-last-wal", port: 28181, env: s.env()})
	first := tc.primary()
	asked := time.Now()
	if res := tc.runBackup(tc.otherNode(first), "--wait"); res.Code != 0 || !strings.Contains(res.Stdout, "can be restored: ") || !strings.Contains(res.Stdout, " MB") {
		t.Errorf("backup --wait: %+v", res)
	}
	if !s.hasBaseSince(tc, asked) {
		t.Error("backup --wait has ended, and the bucket has no new base backup")
		tc.waitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	}

	st, err := tc.AnyStatus(tc.ctx)
	tc.must(err)
	if log := tc.stopNode(first); !strings.Contains(log, "all wal is archived") {
		t.Error("after the switchover the old primary does not log that its WAL is archived")
	}
	tc.must(s.Fault("away", -1)) // only the shutdown can archive what follows
	_, err = tc.waitEpoch(deadline(t, time.Minute), st.Epoch)
	tc.must(err)
	last, all := tc.primary(), tc.addNote("last")
	for _, n := range tc.standbys(last) {
		if n != first {
			tc.stopNode(n)
		}
	}
	tc.eventually("the end of the lease", func(ctx context.Context) error {
		log, err := tc.container(last).Logs(ctx)
		return errors.Join(err, errorIf(strings.Count(log, "postgres is suspended") <= strings.Count(log, "postgres goes on"), "postgres runs"))
	})
	tc.must(s.Fault("away", 0))
	if log := tc.stopNode(last); !strings.Contains(log, "all wal is archived") {
		t.Errorf("the log of the last primary ends:\n%s", log[max(0, len(log)-3000):])
	}
	tc.must(tc.Down(tc.ctx, false))
	restored := tc.newSibling("pgq-last-wal-restored")
	restored.upWithEnv(map[string]string{"PGQUORUM_RESTORE": "latest"})
	restored.waitNotesOnAllNodes(all)
}

// TestCopiedVolumes: a copy of the volumes that runs while the original is down does not touch the original's backups,
// and the original needs no takeover. Neither does a takeover touch them.
func TestCopiedVolumes(t *testing.T) {
	onlyVariants(t)
	s := startS3(t, "")
	setenv(t, s.env())
	tc := startIdleCluster(t, clusterOptions{project: "pgq-copied", port: 28281})
	tc.waitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	tc.must(tc.Down(tc.ctx, false))
	folder := s.folders(tc)[0]
	staging := tc.copyVolumes("pgq-staging")
	refused := func(why string) {
		t.Helper()
		before := s.listing(tc, folder)
		staging.upWithEnv(nil)
		staging.addNote("staging")
		tc.must(docker.Wait(deadline(t, time.Minute), "the refusal", func(ctx context.Context) error {
			if s.listing(tc, folder) != before {
				t.Fatal("the copy has written to the backups of the original")
			}
			return staging.checkTrouble(ctx, staging.primary(), why)
		}))
	}

	before := s.listing(tc, folder)
	refused("the volumes were copied")
	if res := staging.runBackup(staging.primary(), "--wait"); res.Code != 1 || !strings.Contains(res.Stderr, "--take-over") {
		t.Errorf("backup --wait on the copy: %+v", res)
	}
	tc.must(staging.Down(tc.ctx, false))
	if s.listing(tc, folder) != before {
		t.Fatal("the copy has written to the backups of the original when it was stopped")
	}

	token := s.readObject(tc, folder+"/claim.json")
	tc.upWithEnv(nil)
	if res := tc.runBackup(tc.primary(), "--wait"); res.Code != 0 {
		t.Fatalf("the original, after a restart: %+v", res)
	}
	if res := tc.runBackup(tc.primary(), "--take-over"); res.Code != 1 || !strings.Contains(res.Stderr, "nothing to take over") {
		t.Errorf("an unnecessary takeover: %+v", res)
	}
	tc.must(docker.Wait(deadline(t, time.Minute), "a new claim", func(context.Context) error {
		return errorIf(s.readObject(tc, folder+"/claim.json") == token, "it is the old one")
	}))
	tc.must(s.Fault("away", -1))
	if log := tc.stopNode(tc.primary()); !strings.Contains(log, "the last wal before the stop is not archived") {
		t.Errorf("stopped while the store is away, its log ends:\n%s", log[max(0, len(log)-3000):])
	}
	tc.must(tc.Down(tc.ctx, false))
	tc.must(s.Fault("away", 0))

	for _, n := range tc.Nodes() { // a snapshot of the disks does not show in the files
		_, err := docker.Command(tc.ctx, "run", "--rm", "--network", "none", "-v", staging.Volume(n)+":/v", "--entrypoint", "rm", tc.image, "/v/pgquorum/backups-volume")
		tc.must(err)
	}
	before = s.listing(tc, folder)
	refused("is not from this cluster's history")
	if res := staging.runBackup(staging.otherNode(staging.primary()), "--take-over --wait"); res.Code != 0 || len(s.folders(tc)) != 2 || s.listing(tc, folder) != before {
		t.Errorf("the takeover: %+v; folders %v", res, s.folders(tc))
	}
}

// TestLostBackupSetting: nodes that start without their PGQUORUM_BACKUP report trouble until it is set to off. Every
// node, also one with an empty volume, reports that a late PGQUORUM_RESTORE is ignored.
func TestLostBackupSetting(t *testing.T) {
	onlyVariants(t)
	s := startS3(t, "")
	setenv(t, s.env())
	tc := startIdleCluster(t, clusterOptions{project: "pgq-lost-setting", port: 28481})
	tc.upWithEnv(map[string]string{"PGQUORUM_BACKUP": ""})
	for _, n := range tc.Nodes() {
		if err := tc.checkTrouble(tc.ctx, n, "PGQUORUM_BACKUP was set on this node and is missing now"); err != nil {
			t.Error(err)
		}
	}
	tc.must(tc.Wipe(tc.ctx, "pg3"))
	tc.upWithEnv(map[string]string{"PGQUORUM_BACKUP": "off", "PGQUORUM_RESTORE": "latest", "PGQUORUM_RESTORE_FROM": s.address})
	d, err := tc.Doc(tc.ctx, "pg3")
	tc.must(err)
	if text, err := tc.exec(tc.ctx, "pg3", "pgquorum status"); err != nil || strings.Count(text, "PGQUORUM_RESTORE has no effect") != len(d.Members) || strings.Contains(text, "TROUBLE") {
		t.Errorf("switched off, and with a restore that is ignored: %v\n%s", err, text)
	}
}

// checkTrouble returns an error unless a node's trouble contains part.
func (tc *testCluster) checkTrouble(ctx context.Context, node, part string) error {
	d, err := tc.Doc(ctx, node)
	for _, m := range d.Members {
		if m.Name == node && strings.Contains(m.Trouble, part) {
			return nil
		}
	}
	return fmt.Errorf("%s does not report %q: %+v, %w", node, part, d.Members, err)
}

// copyVolumes makes a sibling with copies of the volumes.
func (tc *testCluster) copyVolumes(project string) *testCluster {
	tc.t.Helper()
	other := tc.newSibling(project)
	_, err := other.Compose(tc.ctx, append([]string{"up", "--no-start"}, tc.Nodes()...)...)
	tc.must(err)
	for _, n := range tc.Nodes() {
		_, err := docker.Command(tc.ctx, "run", "--rm", "--network", "none", "-v", tc.Volume(n)+":/from:ro", "-v", other.Volume(n)+":/to", "--entrypoint", "cp", tc.image, "-a", "/from/.", "/to")
		tc.must(err)
	}
	return other
}

// hasBaseSince reports whether a complete base backup started at or after since. A backup's name begins with its start
// time.
func (s *s3Store) hasBaseSince(tc *testCluster, since time.Time) bool {
	tc.t.Helper()
	all, err := s.local.List(tc.ctx, "")
	tc.must(err)
	for _, o := range all {
		if _, name, ok := strings.Cut(o.Key, "/backups/"); ok && name >= since.UTC().Format("20060102T150405Z") {
			return true
		}
	}
	return false
}
