// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestCrowded: a primary that has reached max_connections is not replaced.
func TestCrowded(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{})
	exhaustConnections(tc)
	tc.StopAndVerify()
}

// exhaustConnections: another primary would fill up too, so this one stays and reports who holds the connections.
func exhaustConnections(tc *harness.Cluster) {
	st := tc.AwaitRedundancy()
	_, err := tc.SQL(tc.Ctx, st.Primary, "create role app login password 'app'")
	tc.Must(err)
	leave := takeAllConnections(tc, st.Primary, "app")
	tc.WaitOutput(st.Primary, "pgquorum status", "that max_connections leaves to ordinary users are taken", 0)
	tc.WaitOutput(st.Primary, "pgquorum status", "are those of app from", 0)
	tc.WaitOutput(st.Primary, "pgquorum health --ready", "", 0)
	leave()
	tc.WaitSettled("they have left")
	if now := tc.AwaitRedundancy(); now.Epoch != st.Epoch {
		tc.T.Fatalf("epoch %d became %d", st.Epoch, now.Epoch)
	}
}

// takeAllConnections opens connections as a role until the server refuses.
func takeAllConnections(tc *harness.Cluster, node, role string) (leave func()) {
	tc.T.Helper()
	dsn, err := tc.NodeDSN(node)
	tc.Must(err)
	cfg, err := pgx.ParseConfig(dsn)
	tc.Must(err)
	cfg.User, cfg.Password = role, role
	var all []*pgx.Conn
	for {
		c, err := pgx.ConnectConfig(tc.Ctx, cfg)
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == "53300" {
			break
		}
		tc.Must(err)
		all = append(all, c)
	}
	return func() {
		for _, c := range all {
			_ = c.PgConn().Conn().Close()
		}
	}
}

// TestNoLocks: the primary reports an exhausted lock table. On the standbys, that does not delay a failover (PROTOCOL
// 12.12).
func TestNoLocks(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	tc := harness.StartCluster(t, harness.Options{})
	hoard := func(node string) *pgx.Conn {
		dsn, err := tc.NodeDSN(node)
		tc.Must(err)
		c, err := pgx.Connect(tc.Ctx, dsn)
		tc.Must(err)
		t.Cleanup(func() { _ = c.Close(context.Background()) })
		if _, err = c.Exec(tc.Ctx, "select count(pg_advisory_lock(i)) from generate_series(1, 1000000) i"); !strings.Contains(fmt.Sprint(err), "out of shared memory") {
			t.Fatalf("the locks of %s are not used up: %v", node, err)
		}
		return c
	}
	p := tc.PrimaryNode()
	c := hoard(p)
	tc.WaitOutput(p, "pgquorum status", "Postgres is out of shared memory", 0)
	tc.Must(c.Close(tc.Ctx))
	before := tc.AwaitRedundancy()
	for _, n := range tc.Standbys(p) {
		hoard(n)
	}
	tc.Must(tc.ContainerOf(p).Kill(tc.Ctx))
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	now, err := tc.WaitEpoch(ctx, before.Epoch)
	tc.Must(err)
	tc.WaitWritable(now.Primary, true)
	tc.Must(tc.Up(tc.Ctx, p))
	for _, n := range tc.Nodes() { // a standby opens again by itself
		tc.WaitOutput(n, "psql -U postgres -Atc 'select 41 + 1'", "42", 0)
	}
	tc.WaitSettled("the old primary is back")
	tc.StopAndVerify()
}
