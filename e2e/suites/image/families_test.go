// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// family is a popular third-party image, represented by a stand-in from images/families.
type family struct {
	name       string // of the stand-in
	row        string // of the table in docs/reference/images.md
	user       string // the initial superuser; default: postgres
	args       string // more settings, as the user of an extension gives them
	hooks      bool   // the image has no init scripts, so some are mounted
	setting    string // a setting that must have reached every node, and
	value      string // its value
	setupSQL   string // on the first primary
	checkSQL   string // runs on the second primary
	want       string
	wantStatus string // in pgquorum status
	hasCronJob bool   // setupSQL schedules a once-a-second job
}

const cronJobSQL = `create table ticks (at timestamptz); select cron.schedule('tick', '1 seconds', 'insert into ticks values (now())')`

var families = []family{
	{
		name: "packages", row: "postgis/postgis", args: "-c shared_preload_libraries=pg_cron", setting: "shared_preload_libraries", value: "pg_cron", hasCronJob: true,
		setupSQL: harness.VectorTableSQL + `create table places (id int primary key, at geometry(point));
			insert into places select i, st_makepoint(i, i % 100) from generate_series(1, 5000) i;
			create index around on places using gist (at); analyze places; create extension pg_cron; ` + cronJobSQL,
		checkSQL: `select string_agg(id::text, ' ' order by id) || ', ' || (` + harness.NearestSQL + `) from places where at && st_makeenvelope(101, 0, 103, 99)`,
		want:     "101 102 103, 5",
	},
	{
		name: "timescaledb", row: "timescale/timescaledb", setting: "shared_preload_libraries", value: "timescaledb",
		setupSQL: `create table load (at timestamptz not null, value int); select create_hypertable('load', 'at');
			insert into load select '2026-01-01'::timestamptz + i * interval '1 hour', i from generate_series(0, 999) i`,
		checkSQL: `select sum(value) || ' in ' || count(distinct tableoid) from load`, want: "499500 in 6",
	},
	{name: "timescaledb-ha", row: "timescale/timescaledb-ha", setting: "shared_preload_libraries", value: "timescaledb", setupSQL: "create extension vector; " + harness.VectorTableSQL, checkSQL: harness.NearestSQL, want: "5"},
	{
		name: "immich", row: "ghcr.io/immich-app/postgres", hooks: true, setting: "shared_buffers", value: "64MB",
		setupSQL: `create extension vectors; create table faces (b box); insert into faces select box(point(i, i), point(i, i)) from generate_series(1, 100) i;
			create index faces_index on faces using vectors (b)`,
		checkSQL: `select count(*)::text from faces`, want: "100",
		wantStatus: "no standby has the indexes of pgvecto.rs (index public.faces_index in database postgres): each new primary has to rebuild them",
	},
	{name: "supabase", row: "supabase/postgres", user: "supabase_admin", setting: "max_slot_wal_keep_size", value: "1GB", setupSQL: harness.VectorTableSQL + cronJobSQL, checkSQL: harness.NearestSQL, want: "5", hasCronJob: true},
	{name: "hardened", row: "dhi.io/postgres", hooks: true, setupSQL: "create extension vector; " + harness.VectorTableSQL, checkSQL: harness.NearestSQL, want: "5"},
	{name: "bare", row: "ghcr.io/cloudnative-pg/postgresql", hooks: true, setupSQL: "create extension vector; " + harness.VectorTableSQL, checkSQL: harness.NearestSQL, want: "5"},
}

// extraLines returns what the table of known images appends to the Dockerfile, each line after a newline.
func (f family) extraLines(t *testing.T) (lines string) {
	t.Helper()
	for _, row := range harness.MarkedTable(t, "reference/images.md", "image-families") {
		if !strings.Contains(row[0], "`"+f.row+"`") {
			continue
		}
		for i, part := range strings.Split(row[1], "`") {
			if i%2 == 1 {
				lines += "\n" + part
			}
		}
		return lines
	}
	t.Fatalf("table image-families has no row for %s", f.row)
	return ""
}

// build builds a family's image as docs/reference/images.md describes, and returns its name.
func (f family) build(t *testing.T) string {
	t.Helper()
	base, err := docker.Run(harness.Deadline(t, 10*time.Minute), nil, "images/families/build", f.name)
	if err != nil {
		t.Fatal(err)
	}
	_, lines, _ := strings.Cut(manual.Block(t, "custom-image"), "\n") // without FROM
	lines = strings.Replace(lines, "--from=pgquorum-gateway", "--from="+harness.GatewayImage(), 1) + f.extraLines(t)
	t.Log(lines)
	name := "localhost/families:pgquorum-" + f.name
	context := t.TempDir()
	if err := os.WriteFile(filepath.Join(context, "Dockerfile"), []byte("FROM "+strings.TrimSpace(base.Stdout)+"\n"+lines+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := docker.Command(harness.Deadline(t, 10*time.Minute), "build", "-q", "-t", name, context); err != nil {
		t.Fatal(err)
	}
	return name
}

// buildOverride builds a family's image, and returns a compose override that runs it.
func (f family) buildOverride(t *testing.T, dir string) string {
	t.Helper()
	var out strings.Builder
	fmt.Fprintf(&out, "x-node: &node\n  image: %s\n", f.build(t))
	if strings.Contains(f.extraLines(t), "ENV PGQUORUM_PRESTART") {
		fmt.Fprintf(&out, "  %s\n", manual.Block(t, "prestart-tmpfs"))
	}
	if f.hooks {
		hooks := filepath.Join(dir, "hooks")
		err := errors.Join(os.Mkdir(hooks, 0o755), os.WriteFile(filepath.Join(hooks, "10_hook.sql"), []byte("create table hook as select now() as at"), 0o644))
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&out, "  volumes: ['%s:/docker-entrypoint-initdb.d:ro']\n", hooks)
	}
	if f.args != "" {
		fmt.Fprintf(&out, "  command: postgres %s\n", f.args)
	}
	out.WriteString("services: {pg1: *node, pg2: *node, pg3: *node}\n")
	return out.String()
}

// TestFamilies adds pgquorum to each family's image as docs/reference/images.md describes. Three nodes bootstrap, the image's
// init scripts run once, and their objects and the user's still work after a failover.
func TestFamilies(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	for _, f := range families {
		t.Run(f.name, func(t *testing.T) {
			root := t.TempDir()
			file := filepath.Join(root, "family.yml")
			if err := os.WriteFile(file, []byte(f.buildOverride(t, root)), 0o644); err != nil {
				t.Fatal(err)
			}
			tc := harness.NewClusterFromCopy(t, root, file)
			tc.Must(tc.Up(tc.Ctx, tc.Nodes()...))
			tc.AwaitRedundancy()
			first := tc.PrimaryNode()
			queryAs(tc, f, first, f.setupSQL)
			second := tc.KillAndAwaitFailover(first)
			if got := queryAs(tc, f, second, "set enable_seqscan = off; "+f.checkSQL); got != f.want {
				t.Errorf("%s finds %q, not %q", second, got, f.want)
			}
			if got := queryAs(tc, f, second, "create extension pgquorum; select primary_node from pgquorum.status()"); got != second {
				t.Errorf("in SQL the primary is %q, not %q", got, second)
			}
			if got := queryAs(tc, f, second, "select count(*)::text from hook"); got != "1" {
				t.Errorf("the scripts of the first start ran %s times", got)
			}
			if f.wantStatus != "" {
				tc.WaitOutput(second, "pgquorum status", f.wantStatus, 0)
			}
			if f.hasCronJob {
				tc.WaitCronRuns(second, func(node, sql string) string { return queryAs(tc, f, node, sql) })
			}
			tc.Must(tc.ContainerOf(first).Restart(tc.Ctx))
			tc.AwaitRedundancy()
			if log := tc.Logs(tc.Ctx); strings.Contains(log, "cannot be changed without restarting") {
				t.Error("the servers do not take their configuration as it is")
			}
			if f.setting != "" {
				for _, n := range tc.Nodes() {
					if got := queryAs(tc, f, n, "select current_setting('"+f.setting+"')"); got != f.value {
						t.Errorf("%s has %s = %s", n, f.setting, got)
					}
				}
			}
		})
	}
}

// queryAs runs statements over TCP as the family's superuser, and returns the last result.
func queryAs(tc *harness.Cluster, f family, node, sql string) string {
	tc.T.Helper()
	dsn, err := tc.NodeDSN(node)
	tc.Must(err)
	if f.user != "" {
		dsn = strings.Replace(dsn, "//postgres:", "//"+f.user+":", 1)
	}
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	c, err := pgx.Connect(ctx, dsn)
	tc.Must(err)
	defer c.Close(ctx)
	results, err := c.PgConn().Exec(ctx, sql).ReadAll()
	if err != nil {
		tc.T.Fatalf("%s: %s: %v", node, sql, err)
	}
	if rows := results[len(results)-1].Rows; len(rows) > 0 && len(rows[0]) > 0 {
		return string(rows[0][0])
	}
	return ""
}
