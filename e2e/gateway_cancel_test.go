// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestCancelledCommit: a real node confirms a commit to the gateway only if a standby has it (PROTOCOL 16.26).
func TestCancelledCommit(t *testing.T) {
	tc := &scenarioCluster{stepTimeout: stepLimit, testCluster: startIdleCluster(t, clusterOptions{project: "pgq-cancelled", port: 28411})}
	tc.startGateway(28419)
	password, err := tc.Password()
	tc.must(err)
	conn, err := pgconn.Connect(tc.ctx, "host=127.0.0.1 port=28419 user=postgres client_min_messages=error application_name=canceller password="+password)
	tc.must(err)
	defer conn.Close(tc.ctx)
	primary := tc.primary()
	cancelAt := func(waitEvent, sql string) error {
		answer := conn.Exec(tc.ctx, sql)
		tc.must(docker.Wait(tc.ctx, "the statement to wait for "+waitEvent, func(ctx context.Context) error {
			got, err := tc.sql(ctx, primary, "select wait_event from pg_stat_activity where application_name = 'canceller'")
			if err == nil && got != waitEvent {
				err = errors.New("it waits for " + got)
			}
			return err
		}))
		tc.must(conn.CancelRequest(tc.ctx))
		return answer.Close()
	}
	tc.execOnPrimary("pgquorum pause") // or the others would take over
	onStandbys := func(sql string) {
		for _, n := range tc.standbys(primary) {
			_, err := tc.sql(tc.ctx, n, sql)
			tc.must(err)
		}
	}

	// The standbys flush this commit, while the primary waits for its replay.
	onStandbys("select pg_wal_replay_pause()")
	if err := cancelAt("SyncRep", "set local synchronous_commit = remote_apply; create table replicated ()"); err != nil {
		t.Fatalf("a replicated commit: %v", err)
	}
	onStandbys("select pg_wal_replay_resume()")

	tc.must(tc.Cut(tc.ctx, "replication", primary))
	err = cancelAt("SyncRep", "create table unreplicated ()")
	if e, ok := errors.AsType[*pgconn.PgError](err); !ok || e.Code != "08007" {
		t.Errorf("a commit that no standby has: %v", err)
	}
}
