// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestDurabilityMode changes to quorum mode while a statement from async mode runs, and has a gateway's session from that
// time lose its primary in a commit. Then it changes back, and interrupts the next change by a switchover.
func TestDurabilityMode(t *testing.T) {
	needs.Declare(t, needs.Long)
	with := func(mode string) harness.Options {
		return harness.Options{Env: map[string]string{"PGQUORUM_DURABILITY": mode}}
	}
	tc := harness.StartCluster(t, with("async"))
	tc.RestartGatewayOn(tc.Image)
	allButOne := func(mode string) (last string) {
		for _, node := range []string{"pg1", "pg2"} {
			tc.Must(tc.UpWithOptions(tc.Ctx, with(mode), node))
			tc.AwaitRedundancy()
		}
		return "pg3"
	}
	holdChange := func() (pid string) {
		last := allButOne("quorum")
		if last == tc.PrimaryNode() { // the statement must outlast its restart
			tc.SwitchOverTo(tc.OtherNode(last))
			tc.AwaitRedundancy()
		}
		tc.CheckOutput(last, 0, "pgquorum status", "its PGQUORUM_DURABILITY is quorum, but the cluster is in async mode")
		primary := tc.PrimaryNode()
		go func() { _, _ = tc.SQL(tc.Ctx, primary, "SELECT pg_sleep(600)") }()
		const sleeper = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
		tc.WaitOutput(primary, `pgquorum psql -c "`+sleeper+`"`, "(1 row)", 0)
		pid = tc.MustSQL(primary, sleeper)
		tc.Must(tc.UpWithOptions(tc.Ctx, with("quorum"), last))
		tc.WaitOutput(primary, "pgquorum status", "began in async mode (pid "+pid+")", 0)
		if t.Log(tc.ExecOnPrimary("pgquorum status")); tc.StatusDoc().Durability.Mode != "async" {
			t.Error("quorum mode is claimed while a statement may still commit alone")
		}
		return pid
	}
	awaitMode := func(mode, commit string) {
		tc.AwaitNoProblem("durability_differs")
		tc.AwaitRedundancy()
		if got := tc.MustSQL(tc.PrimaryNode(), "SHOW synchronous_commit"); got != commit || tc.StatusDoc().Durability.Mode != mode {
			t.Fatalf("want %s mode, and synchronous_commit is %s", mode, got)
		}
	}

	pid, session, primary := holdChange(), gatewaySession(tc), tc.PrimaryNode()
	mustRun(tc, session, "CREATE TABLE marks (n int)")
	tc.MustSQL(primary, "SELECT pg_cancel_backend("+pid+")") // a session that has sent a signal would get 08007
	awaitMode("quorum", "on")
	mustRun(tc, gatewaySession(tc), "BEGIN; LOCK marks IN SHARE MODE")
	answer := make(chan error)
	go func() {
		_, err := session.Exec(tc.Ctx, "INSERT INTO marks VALUES (1)")
		answer <- err
	}()
	tc.WaitOutput(primary, `pgquorum psql -c "SELECT FROM pg_locks WHERE NOT granted"`, "(1 row)", 0)
	tc.RunFault(harness.KillPrimary)
	if err := <-answer; !strings.Contains(fmt.Sprint(err), "57P02") {
		t.Errorf("the session should learn that its statement was not committed: %v", err)
	}

	tc.Must(tc.UpWithOptions(tc.Ctx, with("async"), allButOne("async")))
	tc.AwaitRedundancy()
	awaitMode("async", "local")
	holdChange()
	tc.ExecOnPrimary("pgquorum switchover")
	awaitMode("quorum", "on")
	tc.StopAndVerify()
}
