// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestLastWALAtStop stops the nodes one by one, so that the last primary has never written to the bucket and loses its
// lease before it stops. Its last commit must still be restored, on top of a base backup verified by `pgquorum backup
// --wait`.
func TestLastWALAtStop(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := harness.StartS3(t, "")
	tc := harness.StartIdleCluster(t, harness.Options{Env: s.Env()})
	first := tc.PrimaryNode()
	asked := time.Now()
	if res := tc.RunBackup(tc.OtherNode(first), "--wait"); res.Code != 0 || !strings.Contains(res.Stdout, "can be restored: ") || !strings.Contains(res.Stdout, " MB") {
		t.Errorf("backup --wait: %+v", res)
	}
	if !hasBaseSince(s, tc, asked) {
		t.Error("backup --wait has ended, and the bucket has no new base backup")
		tc.WaitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	}

	st, err := tc.AnyStatus(tc.Ctx)
	tc.Must(err)
	if log := tc.StopNode(first); !strings.Contains(log, "all wal is archived") {
		t.Error("after the switchover the old primary does not log that its WAL is archived")
	}
	tc.Must(s.Fault("away", -1)) // only the shutdown can archive what follows
	_, err = tc.WaitEpoch(harness.Deadline(t, harness.HangTimeout), st.Epoch)
	tc.Must(err)
	last, all := tc.PrimaryNode(), tc.AddNote("last")
	for _, n := range tc.Standbys(last) {
		if n != first {
			tc.StopNode(n)
		}
	}
	tc.Eventually("the end of the lease", func(ctx context.Context) error {
		log, err := tc.ContainerOf(last).Logs(ctx)
		return errors.Join(err, harness.ErrorIf(strings.Count(log, "postgres is suspended") <= strings.Count(log, "postgres goes on"), "postgres runs"))
	})
	tc.Must(s.Fault("away", 0))
	if log := tc.StopNode(last); !strings.Contains(log, "all wal is archived") {
		t.Errorf("the log of the last primary ends:\n%s", log[max(0, len(log)-3000):])
	}
	tc.Must(tc.Down(tc.Ctx, false))
	restored := tc.NewSibling("restored")
	restored.UpWithEnv(map[string]string{"PGQUORUM_RESTORE": "latest"})
	restored.WaitNotesOnAllNodes(all)
}

// TestCopiedVolumes: a copy of the volumes that runs while the original is down does not touch the original's backups,
// and the original needs no takeover. Neither does a takeover touch them.
func TestCopiedVolumes(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := harness.StartS3(t, "")
	harness.Setenv(t, s.Env())
	tc := harness.StartIdleCluster(t, harness.Options{})
	tc.WaitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	tc.Must(tc.Down(tc.Ctx, false))
	folder := s.Folders(tc)[0]
	staging := copyVolumes(tc, "staging")
	refused := func(why string) {
		t.Helper()
		before := s.Listing(tc, folder)
		staging.UpWithEnv(nil)
		staging.AddNote("staging")
		tc.Must(docker.Wait(harness.Deadline(t, harness.HangTimeout), "the refusal", func(ctx context.Context) error {
			if s.Listing(tc, folder) != before {
				t.Fatal("the copy has written to the backups of the original")
			}
			return checkTrouble(ctx, staging, staging.PrimaryNode(), why)
		}))
	}

	before := s.Listing(tc, folder)
	refused("the volumes were copied")
	if res := staging.RunBackup(staging.PrimaryNode(), "--wait"); res.Code != 1 || !strings.Contains(res.Stderr, "--take-over") {
		t.Errorf("backup --wait on the copy: %+v", res)
	}
	tc.Must(staging.Down(tc.Ctx, false))
	if s.Listing(tc, folder) != before {
		t.Fatal("the copy has written to the backups of the original when it was stopped")
	}

	token := s.ReadObject(tc, folder+"/claim.json")
	tc.UpWithEnv(nil)
	if res := tc.RunBackup(tc.PrimaryNode(), "--wait"); res.Code != 0 {
		t.Fatalf("the original, after a restart: %+v", res)
	}
	if res := tc.RunBackup(tc.PrimaryNode(), "--take-over"); res.Code != 1 || !strings.Contains(res.Stderr, "nothing to take over") {
		t.Errorf("an unnecessary takeover: %+v", res)
	}
	tc.Must(docker.Wait(harness.Deadline(t, harness.HangTimeout), "a new claim", func(context.Context) error {
		return harness.ErrorIf(s.ReadObject(tc, folder+"/claim.json") == token, "it is the old one")
	}))
	tc.Must(s.Fault("away", -1))
	if log := tc.StopNode(tc.PrimaryNode()); !strings.Contains(log, "the last wal before the stop is not archived") {
		t.Errorf("stopped while the store is away, its log ends:\n%s", log[max(0, len(log)-3000):])
	}
	tc.Must(tc.Down(tc.Ctx, false))
	tc.Must(s.Fault("away", 0))

	for _, n := range tc.Nodes() { // a snapshot of the disks does not show in the files
		_, err := docker.Command(tc.Ctx, "run", "--rm", "--network", "none", "-v", staging.Volume(n)+":/v", "--entrypoint", "rm", tc.Image, "/v/pgquorum/backups-volume")
		tc.Must(err)
	}
	before = s.Listing(tc, folder)
	refused("is not from this cluster's history")
	if res := staging.RunBackup(staging.OtherNode(staging.PrimaryNode()), "--take-over --wait"); res.Code != 0 || len(s.Folders(tc)) != 2 || s.Listing(tc, folder) != before {
		t.Errorf("the takeover: %+v; folders %v", res, s.Folders(tc))
	}
}

// TestLostBackupSetting: nodes that start without their PGQUORUM_BACKUP report trouble until it is set to off. Every
// node, also one with an empty volume, reports that a late PGQUORUM_RESTORE is ignored.
func TestLostBackupSetting(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := harness.StartS3(t, "")
	harness.Setenv(t, s.Env())
	tc := harness.StartIdleCluster(t, harness.Options{})
	tc.UpWithEnv(map[string]string{"PGQUORUM_BACKUP": ""})
	for _, n := range tc.Nodes() {
		if err := checkTrouble(tc.Ctx, tc, n, "PGQUORUM_BACKUP was set on this node and is missing now"); err != nil {
			t.Error(err)
		}
	}
	tc.Must(tc.Wipe(tc.Ctx, "pg3"))
	tc.UpWithEnv(map[string]string{"PGQUORUM_BACKUP": "off", "PGQUORUM_RESTORE": "latest", "PGQUORUM_RESTORE_FROM": s.Address})
	d, err := tc.Doc(tc.Ctx, "pg3")
	tc.Must(err)
	if text, err := tc.Exec(tc.Ctx, "pg3", "pgquorum status"); err != nil || strings.Count(text, "PGQUORUM_RESTORE has no effect") != len(d.Members) || strings.Contains(text, "TROUBLE") {
		t.Errorf("switched off, and with a restore that is ignored: %v\n%s", err, text)
	}
}

// checkTrouble returns an error unless a node's trouble contains part.
func checkTrouble(ctx context.Context, tc *harness.Cluster, node, part string) error {
	d, err := tc.Doc(ctx, node)
	for _, m := range d.Members {
		if m.Name == node && strings.Contains(m.Trouble, part) {
			return nil
		}
	}
	return fmt.Errorf("%s does not report %q: %+v, %w", node, part, d.Members, err)
}

// copyVolumes makes a sibling with copies of the volumes.
func copyVolumes(tc *harness.Cluster, project string) *harness.Cluster {
	tc.T.Helper()
	other := tc.NewSibling(project)
	_, err := other.Compose(tc.Ctx, append([]string{"up", "--no-start"}, tc.Nodes()...)...)
	tc.Must(err)
	for _, n := range tc.Nodes() {
		_, err := docker.Command(tc.Ctx, "run", "--rm", "--network", "none", "-v", tc.Volume(n)+":/from:ro", "-v", other.Volume(n)+":/to", "--entrypoint", "cp", tc.Image, "-a", "/from/.", "/to")
		tc.Must(err)
	}
	return other
}

// hasBaseSince reports whether a complete base backup started at or after since. A backup's name begins with its start
// time.
func hasBaseSince(s *harness.S3Store, tc *harness.Cluster, since time.Time) bool {
	tc.T.Helper()
	all, err := s.Local.List(tc.Ctx, "")
	tc.Must(err)
	for _, o := range all {
		if _, name, ok := strings.Cut(o.Key, "/backups/"); ok && name >= since.UTC().Format("20060102T150405Z") {
			return true
		}
	}
	return false
}
