// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	document "github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/internal/e2e/release"
)

// TestReleaseRolling: a cluster of each release that has levels gets a rolling update while clients write through a
// gateway. Gateways of either version route to nodes of the other, and the build under test restores the release's
// backup.
func TestReleaseRolling(t *testing.T) {
	for _, r := range release.All() {
		if r != release.Format1 {
			t.Run(r.Commit, func(t *testing.T) { rollFrom(t, r) })
		}
	}
}

func rollFrom(t *testing.T, r release.Release) {
	bucket, secrets := startS3(t, ""), filepath.Join(t.TempDir(), "secrets")
	tc := startReleasedCluster(t, r, clusterOptions{project: "pgq-release-rolling", port: 27171, image: releasedImage(t, r), env: bucket.env()}, secrets)
	old := tc.image
	tc.restartGatewayOn(image())
	address, err := tc.Address()
	tc.must(err)
	tc.ledger, err = ledger.Start(tc.ctx, ledger.Options{DSN: address, Writers: 2})
	tc.must(err)
	tc.execOnPrimary(`psql -XqU postgres -c "CREATE EXTENSION pgquorum" && pgquorum store put lock held`)
	tc.waitBackupStatus(func(line string) bool {
		return strings.Contains(line, "; restore test passed on ") || strings.Contains(line, "; restored as a trial on ") // 0.1.0
	})
	baseBackup := tc.statusDoc().Backups.Last // a new primary may not know it at once
	tc.addNote("old")
	tc.checkSessionSurvives("a new gateway, old nodes", func() { tc.execOnPrimary("pgquorum switchover") })
	tc.waitRedundant(3 * time.Minute)
	before := tc.captureState()

	tc.restartGatewayOn(old)
	first := tc.primary()
	for _, node := range append([]string{tc.standbys(first)[0], first}, tc.standbys(first)[1:]...) { // so that both versions follow one another
		tc.checkSessionSurvives("an old gateway, "+node+" is updated", func() {
			tc.must(tc.WithImage(image()).Up(tc.ctx, node))
			tc.waitUpdated(node, r)
		})
	}
	tc.checkSessionSurvives("an old gateway, new nodes", func() { tc.execOnPrimary("pgquorum switchover") })
	tc.waitSettled("updated", 3*time.Minute)
	tc.checkLevelRaised()
	tc.checkPreserved(before)
	if got := tc.execOnPrimary(`psql -XAtqU postgres -c "SELECT value FROM pgquorum.store_get('lock')"`); got != "held" {
		t.Errorf("the release's extension reads %q from the release's store", got)
	}

	notes := tc.addNote("new")
	tc.stopAndVerify()
	tc.waitArchived(bucket.local)
	if last := tc.statusDoc().Backups.Last; last != baseBackup {
		t.Fatalf("the newest base backup is of %s, and not the release's, of %s", last, baseBackup)
	}
	tc.must(tc.Down(tc.ctx, true))
	env := bucket.env()
	env["PGQUORUM_RESTORE"] = "latest"
	restored := startReleasedCluster(t, r, clusterOptions{project: "pgq-release-restored", port: 27171, image: image(), env: env}, secrets)
	restored.waitNotesOnAllNodes(notes)
	restored.ledger = tc.ledger
	restored.checkRowsOnAllNodes(tc.ledger.Snapshot())
}

// startReleasedCluster is startIdleCluster with a release's compose file, which its users still have. Existing secrets
// are kept.
func startReleasedCluster(t *testing.T, r release.Release, set clusterOptions, secrets string) *testCluster {
	t.Helper()
	ctx, root := deadline(t, 10*time.Minute), t.TempDir()
	tc := &testCluster{t: t, ctx: ctx, image: set.image}
	file, err := docker.Run(ctx, nil, "git", "show", r.Commit+":compose/docker-compose.yml")
	tc.must(errors.Join(err, os.Mkdir(filepath.Join(root, "compose"), 0o755)))
	tc.must(os.WriteFile(filepath.Join(root, "compose", "docker-compose.yml"), []byte(file.Stdout), 0o644))
	set.shippedCaps = true
	override, err := set.writeOverride(root)
	tc.must(err)
	tc.Stack, err = stack.New(ctx, stack.Options{Project: set.project, Root: root, Image: set.image, Port: set.port, Secrets: secrets, Files: []string{override}})
	tc.must(err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(tc.Logs(context.Background()))
		}
		if err := tc.Discard(context.Background()); err != nil {
			t.Error(err)
		}
	})
	tc.must(tc.Down(ctx, true))
	tc.must(tc.Up(ctx, tc.Nodes()...))
	tc.waitRedundant(3 * time.Minute)
	return tc
}

// restartGatewayOn starts the gateway from an image, and leaves the nodes as they are.
func (tc *testCluster) restartGatewayOn(image string) {
	tc.t.Helper()
	_, err := tc.WithImage(image).Compose(tc.ctx, "up", "-d", "--no-deps", stack.Gateway)
	tc.must(err)
	tc.must(tc.WaitGateway(deadline(tc.t, 3*time.Minute)))
}

// checkSessionSurvives checks that a session through the gateway is on the primary after a change, and that the writers go on.
func (tc *testCluster) checkSessionSurvives(what string, change func()) {
	tc.t.Helper()
	ctx := deadline(tc.t, 2*time.Minute)
	address, err := tc.Address()
	tc.must(err)
	c, err := tc.connect(ctx, address)
	tc.must(err)
	defer c.Close(ctx)
	change()
	if _, err := c.Exec(ctx, "SELECT pg_current_xact_id()"); err != nil { // which a standby refuses
		tc.t.Fatalf("%s: %v", what, err)
	}
	tc.must(tc.ledger.WaitAck(ctx))
}

// waitUpdated waits until the node runs another version than from, and the cluster is redundant.
func (tc *testCluster) waitUpdated(node string, from release.Release) {
	tc.t.Helper()
	tc.must(docker.Wait(deadline(tc.t, 3*time.Minute), node+" to be updated", func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		if version := st.Member(node).Version; err == nil && (version == "" || version == from.Commit) {
			err = fmt.Errorf("it runs %q", version)
		}
		return errors.Join(err, st.CheckRedundant(len(tc.Nodes())))
	}))
}

func (tc *testCluster) checkLevelRaised() {
	tc.t.Helper()
	if update := tc.statusDoc().Update; update != "" {
		tc.t.Errorf("the update is not finished: %s", update)
	}
}

// preservedState is what an update must preserve, besides the rows.
type preservedState struct {
	doc     document.Doc
	schema  string   // roles with their passwords, databases and grants
	metrics []string // of libraries: package release knows our own
}

func (tc *testCluster) captureState() preservedState {
	tc.t.Helper()
	m := preservedState{doc: tc.statusDoc()}
	// The \restrict lines have a random key.
	m.schema = tc.execOnPrimary(`set -o pipefail; pg_dumpall -U postgres --schema-only | grep -v '^\\\(un\)\?restrict'`)
	ip, err := tc.container(tc.primary()).IP(tc.ctx)
	tc.must(err)
	request, err := http.NewRequestWithContext(tc.ctx, http.MethodGet, "http://"+ip+":8008/metrics", nil)
	tc.must(err)
	answer, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	tc.must(err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	tc.must(err)
	for line := range strings.Lines(string(text)) {
		if metric, ok := strings.CutPrefix(line, "# TYPE "); ok && !strings.HasPrefix(metric, "pgquorum_") {
			m.metrics = append(m.metrics, strings.TrimSpace(metric))
		}
	}
	if len(m.doc.History) == 0 || len(m.metrics) == 0 || !strings.Contains(m.schema, "CREATE ROLE reporter") {
		tc.t.Fatalf("there is too little to compare: %+v", m)
	}
	return m
}

func (tc *testCluster) checkPreserved(before preservedState) {
	tc.t.Helper()
	now := tc.captureState()
	if now.doc.Cluster != before.doc.Cluster {
		tc.t.Errorf("cluster %s has become %s", before.doc.Cluster, now.doc.Cluster)
	}
	for _, event := range before.doc.History {
		if !slices.ContainsFunc(now.doc.History, func(e document.Event) bool { return fmt.Sprint(e) == fmt.Sprint(event) }) {
			tc.t.Errorf("the history has lost %+v", event)
		}
	}
	lines := strings.Split(now.schema, "\n")
	for line := range strings.SplitSeq(before.schema, "\n") {
		if !slices.Contains(lines, line) {
			tc.t.Errorf("pg_dumpall has lost: %s", line)
		}
	}
	for _, metric := range before.metrics {
		if !slices.Contains(now.metrics, metric) {
			tc.t.Errorf("metric %s is gone", metric)
		}
	}
}
