// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	document "github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestReleaseRolling: a cluster of 0.4.0, the oldest release that runs beside this build, gets a rolling update while clients
// write through a gateway. Gateways of either version route to nodes of the other, and this build restores the release's backup.
func TestReleaseRolling(t *testing.T) { updateFrom(t, release.V040, rollNodes) }

// TestOtherReleasesRolling updates each other release that has levels. One that cannot run beside this build is refused,
// and its volumes open after a full stop.
func TestOtherReleasesRolling(t *testing.T) {
	needs.Declare(t, needs.Long)
	for _, r := range release.All() {
		update := restartTogether
		if r.Rolls() {
			update = rollNodes
		}
		if r != release.Format1 && r != release.V040 {
			t.Run(r.Commit, func(t *testing.T) { updateFrom(t, r, update) })
		}
	}
}

// updateFrom fills a cluster of a release, has it updated, and checks its state and its backup.
func updateFrom(t *testing.T, r release.Release, update func(*harness.Cluster, release.Release)) {
	bucket, secrets := harness.StartS3(t, ""), filepath.Join(t.TempDir(), "secrets")
	tc := harness.StartReleasedCluster(t, r, harness.Options{Image: harness.ReleasedImage(t, r), Env: bucket.Env()}, secrets)
	tc.RestartGatewayOn(tc.Image)
	address, err := tc.Address()
	tc.Must(err)
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: address, Writers: 2})
	tc.Must(err)
	tc.ExecOnPrimary(`psql -XqU postgres -c "CREATE EXTENSION pgquorum" && pgquorum store put lock held`)
	tc.WaitBackupStatus(func(line string) bool {
		return strings.Contains(line, "; restore test passed on ") || strings.Contains(line, "; restored as a trial on ") // 0.1.0
	})
	baseBackup := tc.StatusDoc().Backups.Last // a new primary may not know it at once
	tc.AddNote("old")
	tc.ExecOnPrimary("pgquorum switchover") // so that the history has an election
	tc.AwaitRedundancy()
	before := captureState(tc)

	update(tc, r)
	tc.WaitSettled("updated")
	checkLevelRaised(tc)
	checkPreserved(tc, before)
	if got := tc.ExecOnPrimary(`psql -XAtqU postgres -c "SELECT value FROM pgquorum.store_get('lock')"`); got != "held" {
		t.Errorf("the release's extension reads %q from the release's store", got)
	}

	notes := tc.AddNote("new")
	tc.StopAndVerify()
	tc.WaitArchived(bucket.Local)
	if last := tc.StatusDoc().Backups.Last; last != baseBackup {
		t.Fatalf("the newest base backup is of %s, and not the release's, of %s", last, baseBackup)
	}
	tc.Must(tc.Down(tc.Ctx, true))
	env := bucket.Env()
	env["PGQUORUM_RESTORE"] = "latest"
	restored := harness.StartReleasedCluster(t, r, harness.Options{Image: harness.Image(), Env: env}, secrets)
	restored.WaitNotesOnAllNodes(notes)
	restored.Ledger = tc.Ledger
	restored.CheckRowsOnAllNodes(tc.Ledger.Snapshot())
}

// rollNodes updates one node at a time, with a gateway of either version in front.
func rollNodes(tc *harness.Cluster, from release.Release) {
	tc.RestartGatewayOn(harness.Image())
	checkSessionSurvives(tc, "a new gateway, old nodes", func() { tc.ExecOnPrimary("pgquorum switchover") })
	tc.AwaitRedundancy()

	tc.RestartGatewayOn(tc.Image)
	first := tc.PrimaryNode()
	for _, node := range append([]string{tc.Standbys(first)[0], first}, tc.Standbys(first)[1:]...) { // so that both versions follow one another
		checkSessionSurvives(tc, "an old gateway, "+node+" is updated", func() {
			tc.Must(tc.WithImage(harness.Image()).Up(tc.Ctx, node))
			waitUpdated(tc, node, from)
		})
	}
	checkSessionSurvives(tc, "an old gateway, new nodes", func() { tc.ExecOnPrimary("pgquorum switchover") })
}

// restartTogether first tries a rolling update, which is refused (PROTOCOL 2.5.e, 2.5.g). Then it stops all nodes. One stays
// away at first, so the others serve under the release's level.
func restartTogether(tc *harness.Cluster, from release.Release) {
	const refusal = "update all nodes together, or to 0.4.0 first"
	updated, primary := tc.WithImage(harness.Image()), tc.PrimaryNode()
	early, late := tc.Standbys(primary)[0], tc.Standbys(primary)[1]
	tc.Must(updated.Up(tc.Ctx, early))
	harness.WaitLog(tc.T, tc.ContainerOf(early), refusal, 1)
	harness.WaitLog(tc.T, tc.ContainerOf(primary), refusal, 1)
	waitStatusSays(tc, early, refusal)
	tc.WaitForWrite() // the release's majority goes on

	_, err := updated.Compose(tc.Ctx, "up", "-d", "--no-deps", stack.Gateway)
	tc.Must(err)
	harness.WaitLog(tc.T, tc.ContainerOf(stack.Gateway), "blocks this gateway: the node is older than 0.4.0", 1)
	tc.RestartGatewayOn(tc.Image)

	_, err = tc.Compose(tc.Ctx, append([]string{"stop"}, tc.Nodes()...)...)
	tc.Must(errors.Join(err, updated.Up(tc.Ctx, primary, early)))
	waitStatusSays(tc, early, "not finished: "+late+" runs "+from.Commit)
	waitStatusSays(tc, early, "the gateway is older than 0.4.0: update it")
	tc.RestartGatewayOn(harness.Image())
	tc.WaitForWrite()

	tc.Must(updated.Up(tc.Ctx, late))
	waitUpdated(tc, late, from)
}

// waitStatusSays waits until `pgquorum status` on a node has a text, however its lines are wrapped.
func waitStatusSays(tc *harness.Cluster, node, text string) {
	tc.T.Helper()
	tc.Eventually("the status to say: "+text, func(ctx context.Context) error {
		printed, err := tc.Exec(ctx, node, "pgquorum status || true")
		return errors.Join(err, harness.ErrorIf(!strings.Contains(strings.Join(strings.Fields(printed), " "), text), printed))
	})
}

// checkSessionSurvives checks that a session through the gateway is on the primary after a change, and that the writers go on.
func checkSessionSurvives(tc *harness.Cluster, what string, change func()) {
	tc.T.Helper()
	ctx := harness.Deadline(tc.T, harness.HangTimeout)
	address, err := tc.Address()
	tc.Must(err)
	c, err := tc.Connect(ctx, address)
	tc.Must(err)
	defer c.Close(ctx)
	change()
	if _, err := c.Exec(ctx, "SELECT pg_current_xact_id()"); err != nil { // which a standby refuses
		tc.T.Fatalf("%s: %v", what, err)
	}
	tc.Must(tc.Ledger.WaitAck(ctx))
}

// waitUpdated waits until the node runs another version than from, and the cluster is redundant.
func waitUpdated(tc *harness.Cluster, node string, from release.Release) {
	tc.T.Helper()
	tc.Must(docker.Wait(harness.Deadline(tc.T, harness.HangTimeout), node+" to be updated", func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		if version := st.Member(node).Version; err == nil && (version == "" || version == from.Commit) {
			err = fmt.Errorf("it runs %q", version)
		}
		return errors.Join(err, st.CheckRedundant(len(tc.Nodes())))
	}))
}

func checkLevelRaised(tc *harness.Cluster) {
	tc.T.Helper()
	if update := tc.StatusDoc().Update; update != "" {
		tc.T.Errorf("the update is not finished: %s", update)
	}
}

// preservedState is what an update must preserve, besides the rows.
type preservedState struct {
	doc     document.Doc
	schema  string   // roles with their passwords, databases and grants
	metrics []string // of libraries: package release knows our own
}

func captureState(tc *harness.Cluster) preservedState {
	tc.T.Helper()
	m := preservedState{doc: tc.StatusDoc()}
	// The \restrict lines have a random key.
	m.schema = tc.ExecOnPrimary(`set -o pipefail; pg_dumpall -U postgres --schema-only | grep -v '^\\\(un\)\?restrict'`)
	ip, err := tc.ContainerOf(tc.PrimaryNode()).IP(tc.Ctx)
	tc.Must(err)
	request, err := http.NewRequestWithContext(tc.Ctx, http.MethodGet, "http://"+ip+":8008/metrics", nil)
	tc.Must(err)
	answer, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	tc.Must(err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	tc.Must(err)
	for line := range strings.Lines(string(text)) {
		if metric, ok := strings.CutPrefix(line, "# TYPE "); ok && !strings.HasPrefix(metric, "pgquorum_") {
			m.metrics = append(m.metrics, strings.TrimSpace(metric))
		}
	}
	if len(m.doc.History) == 0 || len(m.metrics) == 0 || !strings.Contains(m.schema, "CREATE ROLE reporter") {
		tc.T.Fatalf("there is too little to compare: %+v", m)
	}
	return m
}

func checkPreserved(tc *harness.Cluster, before preservedState) {
	tc.T.Helper()
	now := captureState(tc)
	if now.doc.Cluster != before.doc.Cluster {
		tc.T.Errorf("cluster %s has become %s", before.doc.Cluster, now.doc.Cluster)
	}
	for _, event := range before.doc.History {
		if !slices.ContainsFunc(now.doc.History, func(e document.Event) bool { return fmt.Sprint(e) == fmt.Sprint(event) }) {
			tc.T.Errorf("the history has lost %+v", event)
		}
	}
	lines := strings.Split(now.schema, "\n")
	for line := range strings.SplitSeq(before.schema, "\n") {
		if !slices.Contains(lines, line) {
			tc.T.Errorf("pg_dumpall has lost: %s", line)
		}
	}
	for _, metric := range before.metrics {
		if !slices.Contains(now.metrics, metric) {
			tc.T.Errorf("metric %s is gone", metric)
		}
	}
}
