// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestLostSlot: a consumer that creates its slot if it is missing fails after the slot's loss, on each later primary, until an
// operator frees the name. After --may-lose-slots the slot is only missing (PROTOCOL 12.10.a, 12.10.b).
//
// Nobody reads the slot, so that no standby gets a usable copy.
func TestLostSlot(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, harness.Options{Args: []string{"-c", "wal_level=logical"}})
	const (
		recvlogical = "pg_recvlogical -U postgres -d postgres --slot old --create-slot --if-not-exists"
		consume     = recvlogical + " --start --no-loop --file - --endpos 0/1"
		kind        = `psql -U postgres -Atc "SELECT '<' || coalesce(max(slot_type || ' ' || failover), 'none') || '>' FROM pg_replication_slots WHERE slot_name = 'old'"`
		recorded    = `psql -U postgres -Atc "SELECT rolconfig FROM pg_roles WHERE rolname = 'pgquorum_local'"`
	)
	createSlot := func(primary string) {
		tc.CheckOutput(primary, 0, recvlogical, "")
		tc.WaitOutput(primary, kind, "<logical true>", 0)
		for _, standby := range tc.Standbys(primary) {
			tc.WaitOutput(standby, recorded, "=old", 0)
		}
	}
	expectFailure := func(primary string) {
		tc.CheckOutput(primary, 1, consume, "cannot use physical replication slot")
		tc.WaitOutput(primary, "pgquorum status --json || true", `"slot_lost"`, 0)
		tc.CheckOutput(primary, 0, "pgquorum status || true", "pg_drop_replication_slot")
	}

	first := tc.AwaitRedundancy().Primary
	createSlot(first)
	tc.CheckOutput(first, 1, "pgquorum switchover", "would be lost: old")

	t.Log("all nodes are killed, and the primary stays away")
	tc.KillNodes(tc.Nodes()...)
	tc.Must(tc.Up(tc.Ctx, tc.Standbys(first)...))
	second := tc.PrimaryNode()
	expectFailure(second)
	t.Log(tc.ExecOnPrimary("pgquorum status || true"))

	t.Log("the next primary has the placeholder too")
	tc.Must(tc.Up(tc.Ctx, first))
	tc.AwaitRedundancy()
	tc.CheckOutput(second, 0, "pgquorum switchover "+first, "")
	expectFailure(first)
	tc.WaitOutput(second, kind, "<none>", 0)

	t.Log("the operator frees the name")
	shell := harness.NewDocShell(t, tc.Environ())
	shell.Node = first
	shell.Run("logical-drop-slot")
	tc.WaitOutput(first, "pgquorum status --json", `"problems": []`, 0)

	t.Log("the operator accepts a loss")
	createSlot(first)
	tc.AwaitRedundancy()
	tc.CheckOutput(first, 0, "pgquorum switchover --may-lose-slots "+second, "")
	tc.CheckOutput(second, 0, kind, "<none>")
	tc.CheckOutput(second, 0, recvlogical, "")
}
