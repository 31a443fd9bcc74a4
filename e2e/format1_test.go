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

// format1World is a cluster of release 950565f under writers.
func format1World(t *testing.T, set setup, secrets string) *world {
	t.Helper()
	set.image = releasedImage(t, release.Format1)
	w := releasedWorld(t, release.Format1, set, secrets)
	dsn, err := w.DSN()
	w.must(err)
	w.ledger, err = ledger.Start(w.ctx, ledger.Options{DSN: dsn, Writers: 2})
	w.must(err)
	w.writes()
	return w
}

func (w *world) kill(nodes ...string) {
	w.t.Helper()
	_, err := w.Compose(w.ctx, append([]string{"kill"}, nodes...)...)
	w.must(err)
}

// TestFormat1 migrates a cluster with the settings of its compose file. It crashed, and 0.1.0 has failed on a volume since. Every step is
// ended by a kill. A new secret afterwards changes no password (PROTOCOL 2.5.f).
func TestFormat1(t *testing.T) {
	secrets := filepath.Join(t.TempDir(), "secrets")
	w := format1World(t, setup{project: "pgq-format1", port: 27181}, secrets)
	for _, node := range w.Nodes() {
		_, err := w.exec(w.ctx, node, "install -d -o postgres -m 700 /var/lib/postgresql/space")
		w.must(err)
	}
	w.onPrimary(`psql -XqU postgres -v ON_ERROR_STOP=1 -c "CREATE TABLESPACE space LOCATION '/var/lib/postgresql/space'" -c "CREATE TABLE notes (note text) TABLESPACE space"`)
	notes := w.write("old")
	before, old := w.remembered(), w.primary()
	_, err := w.exec(w.ctx, old, "pgquorum switchover") // on a busy machine that release gives up waiting, and the crash comes in mid-election
	if before.doc, _ = w.Doc(w.ctx, old); before.doc.Epoch < 2 {
		t.Fatalf("the history has no election: %v", err)
	}
	w.kill(w.Nodes()...)
	w.must(w.On(releasedImage(t, release.V010)).Up(w.ctx, "pg2"))
	waitLog(t, w.container("pg2"), "dump its data with that version", 1)

	w.Stack = w.On(image())
	w.must(w.Up(w.ctx, "pg1"))
	waitLog(t, w.container("pg1"), migratedLine, 1)
	w.kill("pg1") // one volume is migrated, and raft has decided nothing

	w.must(w.Up(w.ctx, "pg1", "pg2"))
	w.writes()
	if update := w.document().Update; !strings.Contains(update, "pg3") {
		t.Errorf("pg3 is away, and the status says of the update: %q", update)
	}
	w.kill("pg1", "pg2") // a majority has served under the rules of level 1

	// The node that was away cannot compute the seed from another secret.
	path := filepath.Join(secrets, "pgquorum_secret")
	first, err := os.ReadFile(path)
	w.must(errors.Join(err, os.WriteFile(path, []byte(rand.Text()+rand.Text()), 0o600)))
	w.must(w.Up(w.ctx, "pg3"))
	waitLog(t, w.container("pg3"), "is not the secret that this volume ran with", 1)
	w.must(w.Down(w.ctx, false))
	w.must(os.WriteFile(path, first, 0o600))

	w.must(w.Up(w.ctx, w.Nodes()...))
	w.settle("migrated", 3*time.Minute)
	w.levelRaised()
	w.kill(w.Nodes()...) // the level has risen

	w.must(os.WriteFile(path, []byte(rand.Text()+rand.Text()), 0o600))
	w.must(w.Up(w.ctx, w.Nodes()...))
	w.writes()
	w.settle("with a new secret", 3*time.Minute)
	w.stillHas(before)
	w.everywhere(notes)
	w.finish()
}

// TestFormat1Settings migrates a cluster with settings that a new one is refused. They also work on a node that has lost its volume.
func TestFormat1Settings(t *testing.T) {
	const short, replication = "sixteen-letters!", "it's my password"
	set := setup{project: "pgq-format1-settings", port: 27191, args: []string{"-c", "sync_replication_slots=off", "-c", "work_mem=5MB"}, env: map[string]string{
		"PGQUORUM_SECRET_FILE": "", "PGQUORUM_SECRET": short, "PGQUORUM_REPLICATION_PASSWORD": replication,
	}}
	w := format1World(t, set, filepath.Join(t.TempDir(), "secrets"))
	before := w.remembered()
	_, err := w.Compose(w.ctx, "stop")
	w.must(err)

	w.Stack = w.On(image())
	w.must(w.Up(w.ctx, w.Nodes()...))
	w.writes()
	w.settle("migrated", 3*time.Minute)
	w.levelRaised()
	w.stillHas(before)
	if got := w.onPrimary(`psql -XAtU postgres -c "SHOW work_mem"`); got != "5MB" {
		t.Errorf("work_mem is %s", got)
	}

	lost := w.other(w.primary())
	w.must(w.Wipe(w.ctx, lost))
	w.must(w.Up(w.ctx, lost))
	for _, node := range w.Nodes() {
		for _, warning := range []string{"PGQUORUM_SECRET is too short", "PGQUORUM_REPLICATION_PASSWORD is deprecated", "sync_replication_slots=off is left out"} {
			waitLog(t, w.container(node), warning, 1)
		}
	}
	w.updated(lost, release.Format1)
	w.must(docker.Wait(deadline(t, 3*time.Minute), lost+" to stream", func(ctx context.Context) error {
		_, err := w.exec(ctx, lost, "pgquorum health --ready")
		return err
	}))
	w.settle("with an empty volume", 3*time.Minute)
	w.finish()

	// A program of the user's, on the cluster's network, logs in as the replication role.
	client := start(t, docker.Options{
		Env: []string{"PGPASSWORD=" + replication}, Flags: []string{"--network", w.Project() + "_default", "--entrypoint", "psql"},
		Args: []string{"host=" + w.primary() + " user=pgquorum replication=yes", "-c", "IDENTIFY_SYSTEM"},
	})
	if code, err := client.Wait(w.ctx); err != nil || code != 0 {
		t.Errorf("the replication role cannot log in: code %d, %v", code, err)
	}

	w.kill(w.Nodes()...)
	w.must(w.Wipe(w.ctx, lost))
	w.must(w.Up(w.ctx, lost)) // no peer vouches for it now, so it would begin a new cluster
	for _, refusal := range []string{`error: PGQUORUM_SECRET="***": is too short`, "error: PGQUORUM_REPLICATION_PASSWORD=", "error: argument -c sync_replication_slots"} {
		waitLog(t, w.container(lost), refusal, 1)
	}
}
