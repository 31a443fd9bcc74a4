// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// imageWithOtherGlibc builds an image whose glibc reports another version. With Estonian rules its en_US collation
// differs too: z sorts before t.
func imageWithOtherGlibc(t *testing.T, name, rules string) string {
	t.Helper()
	text := fmt.Sprintf(`FROM %s
USER root
RUN localedef --replace -i %s -c -f UTF-8 en_US.UTF-8; \
    perl -0777 -pi -e 's/(glibc|NPTL) 2\.\K\d\d(?=\0)/99/g' "$(readlink -f "$(ldconfig -p | awk '/libc.so.6/ {print $NF; exit}')")" && \
    getconf GNU_LIBC_VERSION | grep -F 2.99
`, harness.Image(), rules)
	dir := t.TempDir()
	err := os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(text), 0o644)
	if err == nil {
		_, err = docker.Command(harness.Deadline(t, harness.HangTimeout), "build", "-q", "-t", name, dir)
	}
	if err != nil {
		t.Fatal(err)
	}
	return name
}

// TestCollations updates glibc on a cluster. First the collation is unchanged, and no action is needed. Then it
// changes: the updated node gets no readers, becomes primary only by a switchover, and one command rebuilds the index.
func TestCollations(t *testing.T) {
	needs.Declare(t, needs.Long)
	same, other := imageWithOtherGlibc(t, "pgquorum:e2e-same-order", "en_US"), imageWithOtherGlibc(t, "pgquorum:e2e-other-order", "et_EE")
	tc := harness.StartCluster(t, harness.Options{NodeEnv: map[string]map[string]string{
		"pg1": {"PGQUORUM_PRIORITY": "50"}, "pg2": {"PGQUORUM_PRIORITY": "50"}, // else pg3 would win
	}})
	tc.Eventually("pg1 to be the primary", func(ctx context.Context) error { return trySwitchover(ctx, tc, "pg1") })
	_, err := tc.SQL(tc.Ctx, "pg1", `create table words (w text primary key); insert into words select chr(97 + i % 26) || i from generate_series(1, 20000) i`)
	tc.Must(err)
	old, err := tc.SQL(tc.Ctx, "pg1", collationVersionSQL)
	tc.Must(err)

	tc.Must(tc.WithImage(same).Up(tc.Ctx, "pg2"))
	tc.Eventually("pg2 to have checked its indexes", func(ctx context.Context) error {
		c, err := tc.Container(ctx, "pg2")
		if err == nil && !strings.Contains(harness.Logs(t, c), "all indexes on collatable columns passed the check") {
			err = errors.New("it has not")
		}
		return err
	})
	tc.WaitOutput("pg2", getReplica, "200 OK", 0)
	tc.Eventually("pg2 to take over", func(ctx context.Context) error { return trySwitchover(ctx, tc, "pg2") })
	tc.Eventually("the data to record the new version", func(ctx context.Context) error { return checkCollationVersion(ctx, tc, "pg2", "2.99") })
	tc.Eventually("pg1 to take over again", func(ctx context.Context) error { return trySwitchover(ctx, tc, "pg1") })
	tc.Eventually("the data to record the old version", func(ctx context.Context) error { return checkCollationVersion(ctx, tc, "pg1", old) })

	tc.Must(tc.WithImage(harness.Image()).Up(tc.Ctx, "pg2"))
	tc.Must(tc.WithImage(other).Up(tc.Ctx, "pg3"))
	tc.WaitOutput("pg1", "pgquorum status", "public.words_pkey in database postgres (", 0)
	tc.WaitOutput("pg3", getReplica, "503 Service", 0)
	tc.AwaitRedundancy()
	tc.Must(tc.ContainerOf("pg1").Kill(tc.Ctx))
	tc.Eventually("another primary", func(ctx context.Context) error {
		p, err := tc.Primary(ctx)
		if err == nil && p == "pg1" {
			err = errors.New("it is still pg1")
		}
		return err
	})
	if p := tc.PrimaryNode(); p != "pg2" {
		t.Errorf("%s is the primary: its collation does not match the data, and that of pg2 does", p)
	}
	tc.Must(tc.Up(tc.Ctx, "pg1"))
	tc.AwaitRedundancy()

	tc.WaitOutput("pg1", "pgquorum reindex", "pgquorum switchover pg3 first", 1)
	tc.Eventually("pg3 to take over", func(ctx context.Context) error { return trySwitchover(ctx, tc, "pg3") })
	tc.WaitOutput("pg1", "pgquorum status", "Run pgquorum reindex. It rebuilds", 0)
	if err := checkCollationVersion(tc.Ctx, tc, "pg3", old); err != nil {
		t.Errorf("without a proof: %v", err)
	}
	out, err := tc.Exec(tc.Ctx, "pg1", "pgquorum reindex")
	tc.Must(err)
	t.Log(out)
	tc.Eventually("the data to record the new version", func(ctx context.Context) error { return checkCollationVersion(ctx, tc, "pg3", "2.99") })
	if n, err := tc.SQL(tc.Ctx, "pg3", `set enable_seqscan = off; set enable_hashjoin = off; set enable_mergejoin = off; select count(*) from words a join words b using (w)`); err != nil || n != "20000" {
		t.Errorf("by the index, %s rows are found, %v", n, err)
	}
	tc.StopAndVerify()
}

func trySwitchover(ctx context.Context, tc *harness.Cluster, node string) error {
	_, err := tc.Exec(ctx, node, "pgquorum switchover "+node)
	if err != nil && strings.Contains(err.Error(), "is the primary already") {
		return nil
	}
	return err
}

// getReplica is a shell command that asks whether a node accepts readers.
const getReplica = `exec 3<>/dev/tcp/127.0.0.1/8008; printf 'GET /replica HTTP/1.0\r\n\r\n' >&3; cat <&3`

// collationVersionSQL reads the collation version recorded in the catalog.
const collationVersionSQL = "select datcollversion from pg_database where datname = 'postgres'"

func checkCollationVersion(ctx context.Context, tc *harness.Cluster, node, want string) error {
	got, err := tc.SQL(ctx, node, collationVersionSQL)
	if err == nil && got != want {
		err = fmt.Errorf("the data record version %s, not %s", got, want)
	}
	return err
}
