// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const migratedLine = "the state of format 1 is migrated"

// startFormat1Cluster starts a cluster of release 950565f, with writers.
func startFormat1Cluster(t *testing.T, set harness.Options, secrets string) *harness.Cluster {
	t.Helper()
	set.Image = harness.ReleasedImage(t, release.Format1)
	tc := harness.StartReleasedCluster(t, release.Format1, set, secrets)
	dsn, err := tc.DSN()
	tc.Must(err)
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: dsn, Writers: 2})
	tc.Must(err)
	tc.WaitForWrite()
	return tc
}

// TestFormat1 migrates a crashed cluster with the settings of its own compose file, after 0.1.0 has refused one of its
// volumes. Every step ends with a kill. Changing the secret afterwards changes no password (PROTOCOL 2.5.f).
func TestFormat1(t *testing.T) {
	needs.Declare(t, needs.Long)
	secrets := filepath.Join(t.TempDir(), "secrets")
	tc := startFormat1Cluster(t, harness.Options{}, secrets)
	for _, node := range tc.Nodes() {
		_, err := tc.Exec(tc.Ctx, node, "install -d -o postgres -m 700 /var/lib/postgresql/space")
		tc.Must(err)
	}
	tc.ExecOnPrimary(`psql -XqU postgres -v ON_ERROR_STOP=1 -c "CREATE TABLESPACE space LOCATION '/var/lib/postgresql/space'" -c "CREATE TABLE notes (note text) TABLESPACE space"`)
	notes := tc.AddNote("old")
	before, old := captureState(tc), tc.PrimaryNode()
	_, err := tc.Exec(tc.Ctx, old, "pgquorum switchover") // on a busy machine that release gives up waiting, and the crash comes in mid-election
	if before.doc, _ = tc.Doc(tc.Ctx, old); before.doc.Epoch < 2 {
		t.Fatalf("the history has no election: %v", err)
	}
	tc.KillNodes(tc.Nodes()...)
	tc.Must(tc.WithImage(harness.ReleasedImage(t, release.V010)).Up(tc.Ctx, "pg2"))
	harness.WaitLog(t, tc.ContainerOf("pg2"), "dump its data with that version", 1)

	tc.Stack = tc.WithImage(harness.Image())
	tc.Must(tc.Up(tc.Ctx, "pg1"))
	harness.WaitLog(t, tc.ContainerOf("pg1"), migratedLine, 1)
	tc.KillNodes("pg1") // one volume is migrated, and raft has decided nothing

	tc.Must(tc.Up(tc.Ctx, "pg1", "pg2"))
	tc.WaitForWrite()
	if update := tc.StatusDoc().Update; !strings.Contains(update, "pg3") {
		t.Errorf("pg3 is away, and the status of the update is %q", update)
	}
	tc.KillNodes("pg1", "pg2") // a majority has served under the rules of level 1

	// The node that was away cannot compute the seed from another secret.
	path := filepath.Join(secrets, "pgquorum_secret")
	first, err := os.ReadFile(path)
	tc.Must(errors.Join(err, os.WriteFile(path, []byte(rand.Text()+rand.Text()), 0o600)))
	tc.Must(tc.Up(tc.Ctx, "pg3"))
	harness.WaitLog(t, tc.ContainerOf("pg3"), "is not the secret that this volume ran with", 1)
	tc.Must(tc.Down(tc.Ctx, false))
	tc.Must(os.WriteFile(path, first, 0o600))

	tc.Must(tc.Up(tc.Ctx, tc.Nodes()...))
	tc.WaitSettled("migrated")
	checkLevelRaised(tc)
	tc.KillNodes(tc.Nodes()...) // the level has risen

	tc.Must(os.WriteFile(path, []byte(rand.Text()+rand.Text()), 0o600))
	tc.Must(tc.Up(tc.Ctx, tc.Nodes()...))
	tc.WaitForWrite()
	tc.WaitSettled("with a new secret")
	checkPreserved(tc, before)
	tc.WaitNotesOnAllNodes(notes)
	tc.StopAndVerify()
}

// TestFormat1Settings migrates a cluster with settings that a new cluster would refuse. They also work on a node that
// has lost its volume.
func TestFormat1Settings(t *testing.T) {
	needs.Declare(t, needs.Long)
	const short, replication = "sixteen-letters!", "it's my password"
	set := harness.Options{Args: []string{"-c", "sync_replication_slots=off", "-c", "work_mem=5MB"}, Env: map[string]string{
		"PGQUORUM_SECRET_FILE": "", "PGQUORUM_SECRET": short, "PGQUORUM_REPLICATION_PASSWORD": replication,
	}}
	tc := startFormat1Cluster(t, set, filepath.Join(t.TempDir(), "secrets"))
	before := captureState(tc)
	_, err := tc.Compose(tc.Ctx, "stop")
	tc.Must(err)

	tc.Stack = tc.WithImage(harness.Image())
	tc.Must(tc.Up(tc.Ctx, tc.Nodes()...))
	tc.WaitForWrite()
	tc.WaitSettled("migrated")
	checkLevelRaised(tc)
	checkPreserved(tc, before)
	if got := tc.ExecOnPrimary(`psql -XAtU postgres -c "SHOW work_mem"`); got != "5MB" {
		t.Errorf("work_mem is %s", got)
	}

	lost := tc.OtherNode(tc.PrimaryNode())
	tc.Must(tc.Wipe(tc.Ctx, lost))
	tc.Must(tc.Up(tc.Ctx, lost))
	for _, node := range tc.Nodes() {
		for _, warning := range []string{"PGQUORUM_SECRET is too short", "PGQUORUM_REPLICATION_PASSWORD is deprecated", "sync_replication_slots=off is left out"} {
			harness.WaitLog(t, tc.ContainerOf(node), warning, 1)
		}
	}
	waitUpdated(tc, lost, release.Format1)
	tc.Must(docker.Wait(harness.Deadline(t, harness.HangTimeout), lost+" to stream", func(ctx context.Context) error {
		_, err := tc.Exec(ctx, lost, "pgquorum health --ready")
		return err
	}))
	tc.WaitSettled("with an empty volume")
	tc.StopAndVerify()

	// A user's program on the cluster's network logs in as the replication role.
	client := harness.StartContainer(t, docker.Options{
		Env: []string{"PGPASSWORD=" + replication}, Flags: []string{"--network", tc.Project() + "_default", "--entrypoint", "psql"},
		Args: []string{"host=" + tc.PrimaryNode() + " user=pgquorum replication=yes", "-c", "IDENTIFY_SYSTEM"},
	})
	if code, err := client.Wait(tc.Ctx); err != nil || code != 0 {
		t.Errorf("the replication role cannot log in: code %d, %v", code, err)
	}

	tc.KillNodes(tc.Nodes()...)
	tc.Must(tc.Wipe(tc.Ctx, lost))
	tc.Must(tc.Up(tc.Ctx, lost)) // no peer is up, so it would bootstrap a new cluster
	for _, refusal := range []string{`error: PGQUORUM_SECRET="***": is too short`, "error: PGQUORUM_REPLICATION_PASSWORD=", "error: argument -c sync_replication_slots"} {
		harness.WaitLog(t, tc.ContainerOf(lost), refusal, 1)
	}
}
