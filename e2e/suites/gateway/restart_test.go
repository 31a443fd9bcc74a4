// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestGatewayRestart: each session ends between transactions with 57P01, so no commit is left in doubt (PROTOCOL 16.32).
func TestGatewayRestart(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, harness.Options{})
	tc.RestartGatewayOn(harness.Image())
	address, err := tc.Address()
	tc.Must(err)
	password, err := tc.Password()
	tc.Must(err)
	primary := tc.PrimaryNode()
	tc.MustSQL(primary, harness.BelieversTable)
	believers := harness.StartBelievers(tc.Ctx, address, time.Millisecond)
	const restarts = 5
	for range restarts {
		tc.Must(docker.Wait(tc.Ctx, "all clients to write", func(context.Context) error {
			n := tc.MustSQL(primary, "select count(*) from pg_stat_activity where client_addr is not null and usename = 'postgres' and query <> ''")
			return harness.ErrorIf(n != "8", n+" do")
		}))
		ip, err := tc.ContainerOf(stack.Gateway).IP(tc.Ctx)
		tc.Must(err)
		reader, err := pgconn.Connect(tc.Ctx, fmt.Sprintf("host=%s port=5433 user=postgres password=%s", ip, password))
		tc.Must(err)
		_, err = tc.Compose(tc.Ctx, "restart", "--no-deps", stack.Gateway)
		tc.Must(err)
		_, err = reader.ReceiveMessage(tc.Ctx)
		if e, ok := errors.AsType[*pgconn.PgError](err); !ok || e.Code != "57P01" {
			t.Errorf("an idle reader gets %v", err)
		}
	}
	if answers := believers.StopAndVerify(tc); answers["57P01"] != 8*restarts || len(answers) != 2 {
		t.Errorf("writers got %v", answers)
	}
}
