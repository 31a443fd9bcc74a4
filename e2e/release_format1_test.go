// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/internal/e2e/release"
)

const migratedLine = "the state of format 1 is migrated"

// startFormat1Cluster starts a cluster of release 950565f, with writers.
func startFormat1Cluster(t *testing.T, set clusterOptions, secrets string) *testCluster {
	t.Helper()
	set.image = releasedImage(t, release.Format1)
	tc := startReleasedCluster(t, release.Format1, set, secrets)
	dsn, err := tc.DSN()
	tc.must(err)
	tc.ledger, err = ledger.Start(tc.ctx, ledger.Options{DSN: dsn, Writers: 2})
	tc.must(err)
	tc.waitForWrite()
	return tc
}

// TestFormat1 migrates a crashed cluster with the settings of its own compose file, after 0.1.0 has refused one of its
// volumes. Every step ends with a kill. Changing the secret afterwards changes no password (PROTOCOL 2.5.f).
func TestFormat1(t *testing.T) {
	secrets := filepath.Join(t.TempDir(), "secrets")
	tc := startFormat1Cluster(t, clusterOptions{project: "pgq-format1", port: 27181}, secrets)
	for _, node := range tc.Nodes() {
		_, err := tc.exec(tc.ctx, node, "install -d -o postgres -m 700 /var/lib/postgresql/space")
		tc.must(err)
	}
	tc.execOnPrimary(`psql -XqU postgres -v ON_ERROR_STOP=1 -c "CREATE TABLESPACE space LOCATION '/var/lib/postgresql/space'" -c "CREATE TABLE notes (note text) TABLESPACE space"`)
	notes := tc.addNote("old")
	before, old := tc.captureState(), tc.primary()
	_, err := tc.exec(tc.ctx, old, "pgquorum switchover") // on a busy machine that release gives up waiting, and the crash comes in mid-election
	if before.doc, _ = tc.Doc(tc.ctx, old); before.doc.Epoch < 2 {
		t.Fatalf("the history has no election: %v", err)
	}
	tc.killNodes(tc.Nodes()...)
	tc.must(tc.WithImage(releasedImage(t, release.V010)).Up(tc.ctx, "pg2"))
	waitLog(t, tc.container("pg2"), "dump its data with that version", 1)

	tc.Stack = tc.WithImage(image())
	tc.must(tc.Up(tc.ctx, "pg1"))
	waitLog(t, tc.container("pg1"), migratedLine, 1)
	tc.killNodes("pg1") // one volume is migrated, and raft has decided nothing

	tc.must(tc.Up(tc.ctx, "pg1", "pg2"))
	tc.waitForWrite()
	if update := tc.statusDoc().Update; !strings.Contains(update, "pg3") {
		t.Errorf("pg3 is away, and the status of the update is %q", update)
	}
	tc.killNodes("pg1", "pg2") // a majority has served under the rules of level 1

	// The node that was away cannot compute the seed from another secret.
	path := filepath.Join(secrets, "pgquorum_secret")
	first, err := os.ReadFile(path)
	tc.must(errors.Join(err, os.WriteFile(path, []byte(rand.Text()+rand.Text()), 0o600)))
	tc.must(tc.Up(tc.ctx, "pg3"))
	waitLog(t, tc.container("pg3"), "is not the secret that this volume ran with", 1)
	tc.must(tc.Down(tc.ctx, false))
	tc.must(os.WriteFile(path, first, 0o600))

	tc.must(tc.Up(tc.ctx, tc.Nodes()...))
	tc.waitSettled("migrated", 3*time.Minute)
	tc.checkLevelRaised()
	tc.killNodes(tc.Nodes()...) // the level has risen

	tc.must(os.WriteFile(path, []byte(rand.Text()+rand.Text()), 0o600))
	tc.must(tc.Up(tc.ctx, tc.Nodes()...))
	tc.waitForWrite()
	tc.waitSettled("with a new secret", 3*time.Minute)
	tc.checkPreserved(before)
	tc.waitNotesOnAllNodes(notes)
	tc.stopAndVerify()
}

// TestFormat1Settings migrates a cluster with settings that a new cluster would refuse. They also work on a node that
// has lost its volume.
func TestFormat1Settings(t *testing.T) {
	const short, replication = "sixteen-letters!", "it's my password"
	set := clusterOptions{project: "pgq-format1-settings", port: 27191, args: []string{"-c", "sync_replication_slots=off", "-c", "work_mem=5MB"}, env: map[string]string{
		"PGQUORUM_SECRET_FILE": "", "PGQUORUM_SECRET": short, "PGQUORUM_REPLICATION_PASSWORD": replication,
	}}
	tc := startFormat1Cluster(t, set, filepath.Join(t.TempDir(), "secrets"))
	before := tc.captureState()
	_, err := tc.Compose(tc.ctx, "stop")
	tc.must(err)

	tc.Stack = tc.WithImage(image())
	tc.must(tc.Up(tc.ctx, tc.Nodes()...))
	tc.waitForWrite()
	tc.waitSettled("migrated", 3*time.Minute)
	tc.checkLevelRaised()
	tc.checkPreserved(before)
	if got := tc.execOnPrimary(`psql -XAtU postgres -c "SHOW work_mem"`); got != "5MB" {
		t.Errorf("work_mem is %s", got)
	}

	lost := tc.otherNode(tc.primary())
	tc.must(tc.Wipe(tc.ctx, lost))
	tc.must(tc.Up(tc.ctx, lost))
	for _, node := range tc.Nodes() {
		for _, warning := range []string{"PGQUORUM_SECRET is too short", "PGQUORUM_REPLICATION_PASSWORD is deprecated", "sync_replication_slots=off is left out"} {
			waitLog(t, tc.container(node), warning, 1)
		}
	}
	tc.waitUpdated(lost, release.Format1)
	tc.must(docker.Wait(deadline(t, 3*time.Minute), lost+" to stream", func(ctx context.Context) error {
		_, err := tc.exec(ctx, lost, "pgquorum health --ready")
		return err
	}))
	tc.waitSettled("with an empty volume", 3*time.Minute)
	tc.stopAndVerify()

	// A user's program on the cluster's network logs in as the replication role.
	client := startContainer(t, docker.Options{
		Env: []string{"PGPASSWORD=" + replication}, Flags: []string{"--network", tc.Project() + "_default", "--entrypoint", "psql"},
		Args: []string{"host=" + tc.primary() + " user=pgquorum replication=yes", "-c", "IDENTIFY_SYSTEM"},
	})
	if code, err := client.Wait(tc.ctx); err != nil || code != 0 {
		t.Errorf("the replication role cannot log in: code %d, %v", code, err)
	}

	tc.killNodes(tc.Nodes()...)
	tc.must(tc.Wipe(tc.ctx, lost))
	tc.must(tc.Up(tc.ctx, lost)) // no peer is up, so it would bootstrap a new cluster
	for _, refusal := range []string{`error: PGQUORUM_SECRET="***": is too short`, "error: PGQUORUM_REPLICATION_PASSWORD=", "error: argument -c sync_replication_slots"} {
		waitLog(t, tc.container(lost), refusal, 1)
	}
}
