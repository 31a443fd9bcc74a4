// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package storage

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const (
	saveCopy = `rm -rf ../copy; cp -a . ../copy`
	// reportedBreak is what a node logs when it notices.
	reportedBreak = "wal is discontinued"
)

// TestEditedDataDirectory does to the primary's stopped data directory what people do to one, and starts all nodes together.
// No row may be lost: the node is cloned, and keeps its old directory (PROTOCOL 9.18).
func TestEditedDataDirectory(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{})
	nodes := harness.NewScenarioCluster(tc)
	// stopAll stops the standbys first, so that the primary stays the primary, and would resume its epoch.
	stopAll := func(primary string) {
		tc.Must(nodes.Stop(tc.Ctx, tc.Standbys(primary)...))
		tc.Must(nodes.Stop(tc.Ctx, primary))
	}
	for _, edit := range []struct {
		name, script string
		unreadable   bool // the node cannot find the end of its WAL at all
	}{
		{name: "an older directory", script: `find . -mindepth 1 -delete; cp -a ../copy/. .`},
		{name: "an older pg_control", script: `cp ../copy/global/pg_control global/`},
		{name: "a reset, and a single-user server", script: harness.ResetWALScript + `; postgres --single -D . postgres </dev/null`},
		{name: "no WAL segments", script: `rm pg_wal/????????????????????????`, unreadable: true},
	} {
		var primary string
		for saved := ""; saved == "" || saved != primary; primary = tc.PrimaryNode() { // a start may end in an election
			saved = tc.PrimaryNode()
			stopAll(saved)
			tc.Must(harness.EditStoppedData(tc.Ctx, tc.ContainerOf(saved), saveCopy))
			tc.Must(nodes.Start(tc.Ctx))
			tc.AwaitRedundancy()
		}
		tc.WaitForWrite()
		stopAll(primary)
		box := tc.ContainerOf(primary)
		noticed := strings.Count(harness.Logs(t, box), reportedBreak)
		tc.Must(harness.EditStoppedData(tc.Ctx, box, edit.script+"\ntouch base/edited"))
		tc.Must(nodes.Start(tc.Ctx))
		tc.WaitSettled(edit.name)

		if now := tc.PrimaryNode(); now == primary {
			t.Fatalf("%s: %s is still the primary", edit.name, now)
		}
		if !edit.unreadable && strings.Count(harness.Logs(t, box), reportedBreak) == noticed {
			t.Errorf("%s: %s has not said so", edit.name, primary)
		}
		tc.CheckOutput(primary, 0, `test ! -e "$PGDATA"/base/edited && ls "$PGDATA".old-*/base/edited`, "edited")
	}
	tc.StopAndVerify()

	// With no sound copy left, one node serves all the same, and the others become copies of it.
	notes := tc.AddNote("before")
	tc.WaitNotesOnAllNodes(notes)
	tc.Must(nodes.Stop(tc.Ctx))
	for _, n := range tc.Nodes() {
		tc.Must(nodes.ResetWAL(tc.Ctx, n))
	}
	tc.Must(nodes.Start(tc.Ctx))
	tc.AwaitRedundancy()
	tc.WaitNotesOnAllNodes(tc.AddNote("after"))
	tc.CheckOutput("pg1", 0, "pgquorum status", "no node had a better copy")
	tc.CheckOutput("pg1", 0, "pgquorum history", "commits may be lost")
}

// TestResetOnlyCopy: a cluster of one node serves its reset data, and says that commits may be missing. The second time,
// pg_wal has also lost the history of the timeline that the first reset has led to.
func TestResetOnlyCopy(t *testing.T) {
	needs.Declare(t, needs.Long)
	c := harness.StartOneNodeCluster(t)
	ctx := harness.Deadline(t, 4*harness.HangTimeout)
	harness.Query(t, c, "CREATE TABLE t AS SELECT 'kept' a")
	for _, before := range []string{"", "rm pg_wal/*.history\n"} {
		_, err := c.Stop(ctx, harness.HangTimeout)
		if err == nil {
			err = errors.Join(harness.EditStoppedData(ctx, c, before+harness.ResetWALScript), c.Restart(ctx))
		}
		if err != nil {
			t.Fatal(err)
		}
		if got := harness.QueryWithRetry(t, c, "UPDATE t SET a = a RETURNING a"); got != "kept" {
			t.Errorf("the table holds %q", got)
		}
		checkSays(ctx, t, c, "status", "its WAL was reset")
		checkSays(ctx, t, c, "explain", "no node had all of its WAL")
	}
}

func checkSays(ctx context.Context, t *testing.T, c docker.Container, command, want string) {
	t.Helper()
	res, err := c.Exec(ctx, "pgquorum", command)
	if text := strings.Join(strings.Fields(res.Stdout), " "); err != nil || !strings.Contains(text, want) {
		t.Errorf("pgquorum %s does not say %q: %v\n%s", command, want, err, res.Stdout)
	}
}
