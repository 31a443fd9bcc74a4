// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestParadeDB follows examples/paradedb/README.md, with a custom user and database.
func TestParadeDB(t *testing.T) {
	onlyVariants(t)
	shell := newDocShell(t, nil)
	example := filepath.Join(shell.dir, "examples", "paradedb")
	file := filepath.Join(example, "docker-compose.yml")
	if err := os.CopyFS(example, os.DirFS("../examples/paradedb")); err != nil {
		t.Fatal(err)
	}
	tc := newClusterFromCopy(t, shell.dir, "pgq-paradedb", 25441, file)
	shell.env = tc.Environ()
	text, err := os.ReadFile(file)
	tc.must(err)
	tc.must(os.WriteFile(file, []byte(strings.Replace(string(text), "  # environment: {POSTGRES_USER: myuser", "  environment: {POSTGRES_USER: myuser", 1)), 0o644))
	base, err := docker.Run(deadline(t, 4*time.Minute), nil, "../images/paradedb/build")
	tc.must(err)
	shell.run("paradedb-build", "docker build", "docker build --build-arg BASE="+strings.TrimSpace(base.Stdout)+" --build-arg PGQUORUM="+image())
	shell.run("paradedb-start")
	tc.waitRedundant(90 * time.Second)
	if got := shell.run("paradedb-status"); !strings.Contains(got, "redundant yes") {
		t.Errorf("the status is %s", got)
	}
	for _, n := range tc.Nodes() { // a quarter of mem_limit
		if got := tc.queryAsMyUser(n, "select string_agg(setting, ' ' order by name) from pg_settings where name in ('shared_preload_libraries', 'cron.database_name', 'shared_buffers')"); got != "postgres 65536 pg_search,pg_cron,pg_stat_statements" {
			t.Errorf("settings of %s: %s", n, got)
		}
	}
	first := tc.primary()
	if got := tc.queryAsMyUser(first, "select string_agg(datname, ' ' order by datname) from pg_database where not datistemplate"); got != "mydatabase paradedb postgres" {
		t.Errorf("databases: %s", got)
	}
	tc.waitOutput(first, "pgquorum status", "each new bm25 index stops the standbys, because this is ParadeDB Community", 0)

	// Jobs and indexes go on after a failover.
	tc.queryAsMyUser(first, "create table ticks (at timestamptz); create table items (id int primary key, note text, v vector(3))")
	tc.queryAsMyUser(first, "insert into items select i, 'note', array[i, i % 7, 1]::vector from generate_series(1, 5000) i")
	tc.queryAsMyUser(first, "create index nearest on items using hnsw (v vector_l2_ops)")
	tc.psql(first, "postgres", "select cron.schedule_in_database('tick', '1 seconds', 'insert into ticks values (now())', 'mydatabase')")
	tc.waitCronRuns(first, tc.queryAsMyUser)
	second := tc.killAndAwaitFailover(first)
	tc.waitCronRuns(second, tc.queryAsMyUser)
	if plan := tc.queryAsMyUser(second, "explain select id from items order by v <-> '[5, 5, 1]' limit 1"); !strings.Contains(plan, "Index Scan using nearest") {
		t.Errorf("the vector index is not used:\n%s", plan)
	}
	if got := tc.queryAsMyUser(second, "select id from items order by v <-> '[5, 5, 1]' limit 1"); got != "5" {
		t.Errorf("the nearest item is %s", got)
	}
	tc.must(tc.container(first).Restart(tc.ctx))
	tc.waitRedundant(60 * time.Second)

	// A WAL record that crashes every standby.
	tc.queryAsMyUser(second, "create index words on items using bm25 (id, note) with (key_field = 'id')")
	for _, n := range tc.standbys(second) {
		waitLog(t, tc.container(n), `reason="postgres cannot replay a record of pg_search: FATAL:  replicas are not supported`, 1)
	}
	tc.queryAsMyUser(second, "insert into items values (0, 'waits for a copy', '[0, 0, 0]')")
	tc.waitRedundant(60 * time.Second)
	tc.waitCronRuns(tc.killAndAwaitFailover(second), tc.queryAsMyUser)
}

// queryAsMyUser runs a statement as the example's user, in that user's database.
func (tc *testCluster) queryAsMyUser(node, statement string) string {
	return tc.psql(node, "mydatabase", statement)
}

func (tc *testCluster) psql(node, db, statement string) string {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(time.Minute)
	defer cancel()
	res, err := tc.container(node).Exec(ctx, "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-U", "myuser", "-d", db, "-c", statement)
	if err != nil || res.Code != 0 {
		tc.t.Fatalf("%s: %s: %s, %v", node, statement, res.Stderr, err)
	}
	return strings.TrimSpace(res.Stdout)
}

// waitCronRuns waits until the once-a-second pg_cron job has run twice more.
func (tc *testCluster) waitCronRuns(node string, ask func(node, sql string) string) {
	tc.t.Helper()
	since := ask(node, "select now()")
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, "the job to run on "+node, func(context.Context) error {
		if n := ask(node, "select count(*) from ticks where at > '"+since+"'"); n != "0" && n != "1" {
			return nil
		}
		return fmt.Errorf("it has not run twice since %s", since)
	}))
}
