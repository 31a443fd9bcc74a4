// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// TestCancelledCommit: a real node confirms a commit to the gateway only if a standby has it (PROTOCOL 16.26).
func TestCancelledCommit(t *testing.T) {
	tc := harness.NewScenarioCluster(harness.StartIdleCluster(t, harness.Options{}))
	tc.StartGateway()
	password, err := tc.Password()
	tc.Must(err)
	conn, err := pgconn.Connect(tc.Ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=postgres client_min_messages=error application_name=canceller password=%s", tc.Slot.GatewayPort(), password))
	tc.Must(err)
	defer conn.Close(tc.Ctx)
	primary := tc.PrimaryNode()
	cancelAt := func(waitEvent, sql string) error {
		answer := conn.Exec(tc.Ctx, sql)
		tc.Must(docker.Wait(tc.Ctx, "the statement to wait for "+waitEvent, func(ctx context.Context) error {
			got, err := tc.SQL(ctx, primary, "select wait_event from pg_stat_activity where application_name = 'canceller'")
			if err == nil && got != waitEvent {
				err = errors.New("it waits for " + got)
			}
			return err
		}))
		tc.Must(conn.CancelRequest(tc.Ctx))
		return answer.Close()
	}
	tc.ExecOnPrimary("pgquorum pause") // or the others would take over
	onStandbys := func(sql string) {
		for _, n := range tc.Standbys(primary) {
			_, err := tc.SQL(tc.Ctx, n, sql)
			tc.Must(err)
		}
	}

	// The standbys flush this commit, while the primary waits for its replay.
	onStandbys("select pg_wal_replay_pause()")
	if err := cancelAt("SyncRep", "set local synchronous_commit = remote_apply; create table replicated ()"); err != nil {
		t.Fatalf("a replicated commit: %v", err)
	}
	onStandbys("select pg_wal_replay_resume()")

	tc.Must(tc.Cut(tc.Ctx, "replication", primary))
	err = cancelAt("SyncRep", "create table unreplicated ()")
	if e, ok := errors.AsType[*pgconn.PgError](err); !ok || e.Code != "08007" {
		t.Errorf("a commit that no standby has: %v", err)
	}
}
