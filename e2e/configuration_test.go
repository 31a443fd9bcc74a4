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

	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// TestConfiguration is an ordinary day under clients of the gateway: settings and rules change, Postgres restarts, the
// keys are rotated. None of that may cost an error. Then the primary dies, and every value holds.
func TestConfiguration(t *testing.T) {
	tc := startIdleCluster(t, clusterOptions{project: "pgq-config", port: 25871, shippedCaps: true, env: map[string]string{"PGQUORUM_CERT_NAMES": "db,127.0.0.1"}})
	tc.must(tc.Up(tc.ctx, stack.Gateway))
	tc.eventually("the gateway to be ready", func(ctx context.Context) error { return gatewayReady(ctx, tc.container(stack.Gateway)) })
	address, err := tc.Address()
	tc.must(err)
	tc.ledger, err = ledger.Start(tc.ctx, ledger.Options{DSN: address, Writers: 4, Pace: 50 * time.Millisecond, Limit: 30 * time.Second})
	tc.must(err)

	tc.runSteps([]step{
		{"changes on the primary", changeOnPrimary},
		{"a limit is lowered", lowerLimit},
		{"a wrong library", wrongLibrary},
		{"a value with which Postgres does not start", valueThatDoesNotStart},
		{"a restart with one switchover", restartWithSwitchover},
		{"new keys", func(tc *testCluster) {
			tc.checkOutput("pg1", 0, "pgquorum rotate-keys && pgquorum rotate-keys --finish", "--finish")
		}},
	})
	tc.waitForWrite()
	for _, a := range tc.ledger.Snapshot() {
		if a.Outcome != ledger.Acknowledged {
			t.Fatalf("a client saw an error: %+v", a)
		}
	}

	old := tc.primary()
	tc.killAndAwaitFailover(old)
	tc.checkOutput(tc.primary(), 0, "pgquorum config set lock_timeout=77s", "not applied yet on "+old)
	tc.must(tc.Up(tc.ctx, old))
	tc.waitSettled("after the failover", 2*time.Minute)
	tc.waitSettings("work_mem=37MB temp_buffers=9MB lock_timeout=77s shared_buffers=200MB max_connections=60 wal_level=logical max_locks_per_transaction=128 huge_pages=try")
	for _, n := range tc.Nodes() {
		tc.checkRejected(n, "intern", "guest")
	}
	tc.checkOutput("pg1", 0, "pgquorum status", "random_page_cost")
	tc.stopAndVerify()
}

// waitSettings waits until every node shows these settings, given as name=value.
func (tc *testCluster) waitSettings(want string) {
	tc.t.Helper()
	var show []string
	for s := range strings.FieldsSeq(want) {
		name, _, _ := strings.Cut(s, "=")
		show = append(show, fmt.Sprintf("'%s=' || current_setting('%[1]s')", name))
	}
	for _, n := range tc.Nodes() {
		tc.waitOutput(n, `psql -XAtU postgres -c "select concat_ws(' ', `+strings.Join(show, ", ")+`)"`, want, 0)
	}
}

func (tc *testCluster) checkRejected(node string, roles ...string) {
	tc.t.Helper()
	for _, role := range roles {
		tc.waitOutput(node, "psql -Xw -h "+node+" -U "+role+" postgres", "pg_hba.conf rejects connection", 2)
	}
}

func (tc *testCluster) mustSQL(node, statement string) string {
	tc.t.Helper()
	out, err := tc.sql(tc.ctx, node, statement)
	tc.must(err)
	return out
}

// execAsOwner runs a shell command as the user that owns the files. Root cannot write them with the shipped capabilities.
func (tc *testCluster) execAsOwner(node, line string) {
	tc.t.Helper()
	res, err := tc.Compose(tc.ctx, "exec", "-T", "-u", "postgres", node, "sh", "-ec", line)
	if tc.must(err); res.Code != 0 {
		tc.t.Fatalf("%s: %+v", line, res)
	}
}

func changeOnPrimary(tc *testCluster) {
	p := tc.primary()
	tc.mustSQL(tc.otherNode(p), "alter system set random_page_cost = 2")
	tc.mustSQL(p, "alter system set work_mem = '37MB'")
	tc.execAsOwner(p, `echo 'temp_buffers = 9MB' >>"$(psql -XAtc 'show config_file')"; sed -i '1i host all guest all reject' "$(psql -XAtc 'show hba_file')"
		psql -Xc 'select pg_reload_conf()'`)
	tc.waitSettings("work_mem=37MB temp_buffers=9MB")
	tc.checkRejected(tc.otherNode(p), "guest")
	if got := tc.mustSQL(p, "show random_page_cost"); got != "4" {
		tc.t.Errorf("a standby's own value has reached the primary: %s", got)
	}
}

func lowerLimit(tc *testCluster) {
	page, before := newDocShell(tc.t, tc.Environ()), tc.statusDoc().Epoch
	tc.must(containsAll(page.run("configure-set", " pg ", " pg2 "), []string{"A restart is pending for max_connections, shared_buffers", "cluster, ALTER SYSTEM"}))
	tc.t.Log(page.run("configure-restart", " pg ", " pg2 "))
	tc.checkNoPendingRestart(before)
	tc.waitSettings("shared_buffers=200MB max_connections=60")
}

func (tc *testCluster) checkNoPendingRestart(epoch uint64) {
	tc.t.Helper()
	d := tc.statusDoc()
	for _, m := range d.Members {
		if m.Config == nil || len(m.Config.PendingRestart)+len(m.Config.Raised) > 0 || d.Epoch != epoch {
			tc.t.Errorf("%s has %+v in epoch %d; want nothing pending in epoch %d", m.Name, m.Config, d.Epoch, epoch)
		}
	}
}

func wrongLibrary(tc *testCluster) {
	p := tc.primary()
	tc.checkOutput(tc.otherNode(p), 1, "pgquorum config set shared_preload_libraries=pg_stat_statement", `could not access file "pg_stat_statement"`)
	tc.mustSQL(p, "alter system set shared_preload_libraries = 'pg_stat_statement'")
	tc.waitOutput(p, "pgquorum status", `could not access file "pg_stat_statement"`, 0)
	tc.checkOutput(p, 1, `grep -c pg_stat_statement "$PGDATA/postgresql.auto.conf"`, "0")
}

func valueThatDoesNotStart(tc *testCluster) {
	if free, err := os.ReadFile(filepath.Join("/proc/sys/vm", "nr_hugepages")); err != nil || strings.TrimSpace(string(free)) != "0" {
		tc.t.Skip("this machine has huge pages")
	}
	p := tc.primary()
	tc.checkOutput(p, 0, "pgquorum config set huge_pages=on", "A restart is pending for huge_pages")
	tc.checkOutput(p, 1, "pgquorum restart", "huge_pages, which was taken back there")
	if turns := tc.statusDoc().Restart.Turns; len(turns) != 1 || turns[0] == p {
		tc.t.Errorf("it went on to %v", turns)
	}
	tc.checkOutput(p, 1, "pgquorum restart", "nothing was done")
	tc.checkOutput(p, 0, "pgquorum config rollback", "changes huge_pages")
}

func restartWithSwitchover(tc *testCluster) {
	p, before := tc.primary(), tc.statusDoc().Epoch
	tc.checkOutput(p, 0, `psql -XU postgres -c "alter system set wal_level = logical" -c "alter system set max_locks_per_transaction = 128" && pgquorum restart`,
		"Postgres was restarted on pg1, pg2, pg3")
	tc.checkNoPendingRestart(before + 1)
}
