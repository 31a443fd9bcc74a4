// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// TestCrowded: a primary that has reached max_connections is not replaced.
func TestCrowded(t *testing.T) {
	onlyVariants(t)
	tc := startCluster(t, clusterOptions{project: "pgq-crowded", port: 26111})
	exhaustConnections(tc)
	tc.stopAndVerify()
}

// exhaustConnections: another primary would fill up too, so this one stays and reports who holds the connections.
func exhaustConnections(tc *testCluster) {
	st := tc.waitRedundant(time.Minute)
	_, err := tc.sql(tc.ctx, st.Primary, "create role app login password 'app'")
	tc.must(err)
	leave := tc.takeAllConnections(st.Primary, "app")
	tc.waitOutput(st.Primary, "pgquorum status", "that max_connections leaves to ordinary users are taken", 0)
	tc.waitOutput(st.Primary, "pgquorum status", "are those of app from", 0)
	tc.waitOutput(st.Primary, "pgquorum health --ready", "", 0)
	leave()
	tc.waitSettled("they have left", time.Minute)
	if now := tc.waitRedundant(time.Minute); now.Epoch != st.Epoch {
		tc.t.Fatalf("epoch %d became %d", st.Epoch, now.Epoch)
	}
}

// takeAllConnections opens connections as a role until the server refuses.
func (tc *testCluster) takeAllConnections(node, role string) (leave func()) {
	tc.t.Helper()
	dsn, err := tc.NodeDSN(node)
	tc.must(err)
	cfg, err := pgx.ParseConfig(dsn)
	tc.must(err)
	cfg.User, cfg.Password = role, role
	var all []*pgx.Conn
	for {
		c, err := pgx.ConnectConfig(tc.ctx, cfg)
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == "53300" {
			break
		}
		tc.must(err)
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
	onlyVariants(t)
	tc := startCluster(t, clusterOptions{project: "pgq-no-locks", port: 26111})
	hoard := func(node string) *pgx.Conn {
		dsn, err := tc.NodeDSN(node)
		tc.must(err)
		c, err := pgx.Connect(tc.ctx, dsn)
		tc.must(err)
		t.Cleanup(func() { _ = c.Close(context.Background()) })
		if _, err = c.Exec(tc.ctx, "select count(pg_advisory_lock(i)) from generate_series(1, 1000000) i"); !strings.Contains(fmt.Sprint(err), "out of shared memory") {
			t.Fatalf("the locks of %s are not used up: %v", node, err)
		}
		return c
	}
	p := tc.primary()
	c := hoard(p)
	tc.waitOutput(p, "pgquorum status", "Postgres is out of shared memory", 0)
	tc.must(c.Close(tc.ctx))
	before := tc.waitRedundant(time.Minute)
	for _, n := range tc.standbys(p) {
		hoard(n)
	}
	tc.must(tc.container(p).Kill(tc.ctx))
	ctx, cancel := tc.withTimeout(20 * time.Second)
	defer cancel()
	now, err := tc.waitEpoch(ctx, before.Epoch)
	tc.must(err)
	tc.waitWritable(now.Primary, true)
	tc.must(tc.Up(tc.ctx, p))
	for _, n := range tc.Nodes() { // a standby opens again by itself
		tc.waitOutput(n, "psql -U postgres -Atc 'select 41 + 1'", "42", 0)
	}
	tc.waitSettled("the old primary is back", time.Minute)
	tc.stopAndVerify()
}
