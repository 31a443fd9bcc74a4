// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestLowCommits: wherever synchronous_commit = local or remote_write comes from, a failover loses no commit that a
// gateway's client was told of, nor one of a role's direct client (PROTOCOL 3.7.d, 16.26).
func TestLowCommits(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.NewScenarioCluster(harness.StartIdleCluster(t, harness.Options{}))
	tc.StartGateway()
	password, err := tc.Password()
	tc.Must(err)
	connect := func(options string) *pgconn.PgConn {
		conn, err := pgconn.Connect(tc.Ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres password=%s %s", tc.Slot.GatewayPort(), password, options))
		tc.Must(err)
		t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(tc.Ctx)) })
		return conn
	}
	admin, primary := connect(""), tc.PrimaryNode()
	value := func(sql string) string {
		t.Helper()
		results, err := admin.Exec(tc.Ctx, sql).ReadAll()
		tc.Must(err)
		if rows := results[len(results)-1].Rows; len(rows) > 0 {
			return string(rows[0][0])
		}
		return ""
	}
	value(`create table acked (source text); create role etl login superuser password '` + password + `';
		create function lowers() returns void language plpgsql as $$ begin set local synchronous_commit = local; insert into acked values ('function'); end $$`)

	// What is stored for others is raised before the client has its answer.
	for _, c := range []struct{ store, ask, want string }{
		{"alter role etl set synchronous_commit = local", "select rolconfig[1] from pg_roles where rolname = 'etl'", "synchronous_commit=oN"},
		{"alter system set synchronous_commit = local", "select pg_read_file('postgresql.auto.conf') ~ 'synchronous_commit'", "f"},
		{"do $$ begin create subscription s connection '' publication p with (connect = false); end $$", "select subsynccommit from pg_subscription", "on"},
		{"alter subscription s set (synchronous_commit = local)", "select subsynccommit from pg_subscription", "local"},
	} {
		value(c.store)
		if got := value(c.ask); got != c.want {
			t.Errorf("after %s: %s", c.store, got)
		}
	}
	value("select pg_reload_conf()")

	writers := []struct{ source, options, sql string }{
		{"system", "", "INSERT"},
		{"role", "user=etl", "INSERT"},
		{"startup", "options='-c synchronous_commit=remote_write'", "INSERT"},
		{"option", "synchronous_commit=local", "discard all|INSERT"},
		{"set", "", "set synchronous_commit = local|INSERT"},
		{"set_local", "", "begin|set local synchronous_commit = local|INSERT|commit"},
		{"function", "", "select lowers()"},
		{"off", "", "set synchronous_commit = off|INSERT"},
	}
	conns := make([]*pgconn.PgConn, len(writers))
	for i, w := range writers {
		conns[i] = connect(w.options + " application_name=" + w.source)
	}
	tc.ExecOnPrimary("pgquorum pause") // or the others would take over before all have written
	tc.Must(tc.Cut(tc.Ctx, "replication", primary))
	var running sync.WaitGroup
	acked := make(chan string, len(writers)+1)
	for i, w := range writers {
		running.Go(func() {
			for sql := range strings.SplitSeq(w.sql, "|") {
				if conns[i].Exec(tc.Ctx, strings.ReplaceAll(sql, "INSERT", "insert into acked values ('"+w.source+"')")).Close() != nil {
					return
				}
			}
			acked <- w.source
		})
	}
	running.Go(func() {
		if _, err := tc.Exec(tc.Ctx, primary, `psql -XqU etl -d postgres -c "insert into acked values ('direct')"`); err == nil {
			acked <- "direct"
		}
	})
	tc.Must(docker.Wait(tc.Ctx, "all to have committed on the primary", func(ctx context.Context) error {
		n, err := tc.SQL(ctx, primary, "select (select count(*) from acked) + (select count(*) from pg_stat_activity where wait_event = 'SyncRep' and query ~ 'into acked')")
		if err == nil && n != fmt.Sprint(len(writers)+1) {
			err = errors.New(n + " have")
		}
		return err
	}))

	epoch := tc.StatusDoc().Epoch
	tc.Must(tc.Kill(tc.Ctx, "", primary))
	_, err = tc.Exec(tc.Ctx, tc.Standbys(primary)[0], "pgquorum resume")
	tc.Must(err)
	_, err = tc.WaitEpoch(tc.Ctx, epoch)
	tc.Must(err)
	running.Wait()
	close(acked)
	if rows := tc.MustSQL(tc.PrimaryNode(), "select count(*) from acked"); rows != "0" {
		t.Fatalf("%s rows have passed the cut", rows)
	}
	for source := range acked {
		if source != "off" {
			t.Errorf("the commit of %q was acknowledged, and is lost", source)
		}
	}
}
