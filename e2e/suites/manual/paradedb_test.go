// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/internal/needs"
)

// TestParadeDB follows examples/paradedb/README.md, with a custom user and database.
func TestParadeDB(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	shell := harness.NewDocShell(t, nil)
	example := filepath.Join(shell.Dir, "examples", "paradedb")
	file := filepath.Join(example, "docker-compose.yml")
	if err := os.CopyFS(example, os.DirFS("examples/paradedb")); err != nil {
		t.Fatal(err)
	}
	tc := harness.NewClusterFromCopy(t, shell.Dir, file)
	shell.Env = tc.Environ()
	text, err := os.ReadFile(file)
	tc.Must(err)
	tc.Must(os.WriteFile(file, []byte(strings.Replace(string(text), "  # environment: {POSTGRES_USER: myuser", "  environment: {POSTGRES_USER: myuser", 1)), 0o644))
	base, err := docker.Run(harness.Deadline(t, 4*time.Minute), nil, "images/paradedb/build")
	tc.Must(err)
	shell.Run("paradedb-build", "docker build", "docker build --build-arg BASE="+strings.TrimSpace(base.Stdout)+" --build-arg PGQUORUM="+harness.Image())
	shell.Run("paradedb-start")
	tc.AwaitRedundancy()
	if got := shell.Run("paradedb-status"); !strings.Contains(got, "redundant yes") {
		t.Errorf("the status is %s", got)
	}
	for _, n := range tc.Nodes() { // a quarter of mem_limit
		if got := queryAsMyUser(tc, n, "select string_agg(setting, ' ' order by name) from pg_settings where name in ('shared_preload_libraries', 'cron.database_name', 'shared_buffers')"); got != "postgres 65536 pg_search,pg_cron,pg_stat_statements" {
			t.Errorf("settings of %s: %s", n, got)
		}
	}
	first := tc.PrimaryNode()
	if got := queryAsMyUser(tc, first, "select string_agg(datname, ' ' order by datname) from pg_database where not datistemplate"); got != "mydatabase paradedb postgres" {
		t.Errorf("databases: %s", got)
	}
	tc.WaitOutput(first, "pgquorum status", "each new bm25 index stops the standbys, because this is ParadeDB Community", 0)

	// Jobs and indexes go on after a failover.
	queryAsMyUser(tc, first, "create table ticks (at timestamptz); create table items (id int primary key, note text, v vector(3))")
	queryAsMyUser(tc, first, "insert into items select i, 'note', array[i, i % 7, 1]::vector from generate_series(1, 5000) i")
	queryAsMyUser(tc, first, "create index nearest on items using hnsw (v vector_l2_ops)")
	psql(tc, first, "postgres", "select cron.schedule_in_database('tick', '1 seconds', 'insert into ticks values (now())', 'mydatabase')")
	query := func(node, sql string) string { return queryAsMyUser(tc, node, sql) }
	tc.WaitCronRuns(first, query)
	second := tc.KillAndAwaitFailover(first)
	tc.WaitCronRuns(second, query)
	if plan := queryAsMyUser(tc, second, "explain select id from items order by v <-> '[5, 5, 1]' limit 1"); !strings.Contains(plan, "Index Scan using nearest") {
		t.Errorf("the vector index is not used:\n%s", plan)
	}
	if got := queryAsMyUser(tc, second, "select id from items order by v <-> '[5, 5, 1]' limit 1"); got != "5" {
		t.Errorf("the nearest item is %s", got)
	}
	tc.Must(tc.ContainerOf(first).Restart(tc.Ctx))
	tc.AwaitRedundancy()

	// A WAL record that crashes every standby.
	queryAsMyUser(tc, second, "create index words on items using bm25 (id, note) with (key_field = 'id')")
	for _, n := range tc.Standbys(second) {
		harness.WaitLog(t, tc.ContainerOf(n), `reason="postgres cannot replay a record of pg_search: FATAL:  replicas are not supported`, 1)
	}
	queryAsMyUser(tc, second, "insert into items values (0, 'waits for a copy', '[0, 0, 0]')")
	tc.AwaitRedundancy()
	tc.WaitCronRuns(tc.KillAndAwaitFailover(second), query)
}

// queryAsMyUser runs a statement as the example's user, in that user's database.
func queryAsMyUser(tc *harness.Cluster, node, statement string) string {
	return psql(tc, node, "mydatabase", statement)
}

func psql(tc *harness.Cluster, node, db, statement string) string {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	res, err := tc.ContainerOf(node).Exec(ctx, "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-U", "myuser", "-d", db, "-c", statement)
	if err != nil || res.Code != 0 {
		tc.T.Fatalf("%s: %s: %s, %v", node, statement, res.Stderr, err)
	}
	return strings.TrimSpace(res.Stdout)
}
