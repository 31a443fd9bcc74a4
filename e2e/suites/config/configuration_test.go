// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package config

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// TestConfiguration is an ordinary day under clients of the gateway: settings and rules change, Postgres restarts, the
// keys are rotated. None of that may cost an error. Then the primary dies, and every value holds.
func TestConfiguration(t *testing.T) {
	t.Setenv("PGQUORUM_GATEWAY_WAIT", harness.HangTimeout.String()) // on a busy machine, a restart in place outlasts the default
	tc := harness.StartIdleCluster(t, harness.Options{ShippedCaps: true, Env: map[string]string{"PGQUORUM_CERT_NAMES": "db,127.0.0.1"}})
	tc.Must(tc.Up(tc.Ctx, stack.Gateway))
	tc.Eventually("the gateway to be ready", func(ctx context.Context) error { return harness.GatewayReady(ctx, tc.ContainerOf(stack.Gateway)) })
	address, err := tc.Address()
	tc.Must(err)
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: address, Writers: 4, Pace: 50 * time.Millisecond, Limit: harness.HangTimeout})
	tc.Must(err)

	changeOnPrimary(tc)
	lowerLimit(tc)
	wrongLibrary(tc)
	valueThatDoesNotStart(tc)
	restartWithSwitchover(tc)
	tc.CheckOutput("pg1", 0, "pgquorum rotate-keys && pgquorum rotate-keys --finish", "--finish")
	tc.WaitForWrite()
	for _, a := range tc.Ledger.Snapshot() {
		if a.Outcome != ledger.Acknowledged {
			t.Fatalf("a client saw an error: %+v", a)
		}
	}

	old := tc.PrimaryNode()
	tc.KillAndAwaitFailover(old)
	tc.CheckOutput(tc.PrimaryNode(), 0, "pgquorum config set lock_timeout=77s", "not applied yet on "+old)
	tc.Must(tc.Up(tc.Ctx, old))
	tc.WaitSettled("after the failover")
	waitSettings(tc, "work_mem=37MB temp_buffers=9MB lock_timeout=77s shared_buffers=200MB max_connections=60 wal_level=logical max_locks_per_transaction=128 huge_pages=try")
	for _, n := range tc.Nodes() {
		checkRejected(tc, n, "intern", "guest")
	}
	tc.CheckOutput("pg1", 0, "pgquorum status", "random_page_cost")
	tc.StopAndVerify()
}

// waitSettings waits until every node shows these settings, given as name=value.
func waitSettings(tc *harness.Cluster, want string) {
	tc.T.Helper()
	var show []string
	for s := range strings.FieldsSeq(want) {
		name, _, _ := strings.Cut(s, "=")
		show = append(show, fmt.Sprintf("'%s=' || current_setting('%[1]s')", name))
	}
	for _, n := range tc.Nodes() {
		tc.WaitOutput(n, `psql -XAtU postgres -c "select concat_ws(' ', `+strings.Join(show, ", ")+`)"`, want, 0)
	}
}

func checkRejected(tc *harness.Cluster, node string, roles ...string) {
	tc.T.Helper()
	for _, role := range roles {
		tc.WaitOutput(node, "psql -Xw -h "+node+" -U "+role+" postgres", "pg_hba.conf rejects connection", 2)
	}
}

// execAsOwner runs a shell command as the user that owns the files. Root cannot write them with the shipped capabilities.
func execAsOwner(tc *harness.Cluster, node, line string) {
	tc.T.Helper()
	res, err := tc.Compose(tc.Ctx, "exec", "-T", "-u", "postgres", node, "sh", "-ec", line)
	if tc.Must(err); res.Code != 0 {
		tc.T.Fatalf("%s: %+v", line, res)
	}
}

func changeOnPrimary(tc *harness.Cluster) {
	p := tc.PrimaryNode()
	tc.MustSQL(tc.OtherNode(p), "alter system set random_page_cost = 2")
	tc.MustSQL(p, "alter system set work_mem = '37MB'")
	execAsOwner(tc, p, `echo 'temp_buffers = 9MB' >>"$(psql -XAtc 'show config_file')"; sed -i '1i host all guest all reject' "$(psql -XAtc 'show hba_file')"
		psql -Xc 'select pg_reload_conf()'`)
	waitSettings(tc, "work_mem=37MB temp_buffers=9MB")
	checkRejected(tc, tc.OtherNode(p), "guest")
	if got := tc.MustSQL(p, "show random_page_cost"); got != "4" {
		tc.T.Errorf("a standby's own value has reached the primary: %s", got)
	}
}

func lowerLimit(tc *harness.Cluster) {
	page, before := harness.NewDocShell(tc.T, tc.Environ()), tc.StatusDoc().Epoch
	tc.Must(harness.ContainsAll(page.Run("configure-set", " db ", " pg2 "), []string{"A restart is pending for max_connections, shared_buffers", "cluster, ALTER SYSTEM"}))
	tc.T.Log(page.Run("configure-restart", " db ", " pg2 "))
	checkNoPendingRestart(tc, before)
	waitSettings(tc, "shared_buffers=200MB max_connections=60")
}

func checkNoPendingRestart(tc *harness.Cluster, epoch uint64) {
	tc.T.Helper()
	d := tc.StatusDoc()
	for _, m := range d.Members {
		if m.Config == nil || len(m.Config.PendingRestart)+len(m.Config.Raised) > 0 || d.Epoch != epoch {
			tc.T.Errorf("%s has %+v in epoch %d; want nothing pending in epoch %d", m.Name, m.Config, d.Epoch, epoch)
		}
	}
}

func wrongLibrary(tc *harness.Cluster) {
	p := tc.PrimaryNode()
	tc.CheckOutput(tc.OtherNode(p), 1, "pgquorum config set shared_preload_libraries=pg_stat_statement", `could not access file "pg_stat_statement"`)
	tc.MustSQL(p, "alter system set shared_preload_libraries = 'pg_stat_statement'")
	tc.WaitOutput(p, "pgquorum status", `could not access file "pg_stat_statement"`, 0)
	tc.CheckOutput(p, 1, `grep -c pg_stat_statement "$PGDATA/postgresql.auto.conf"`, "0")
}

func valueThatDoesNotStart(tc *harness.Cluster) {
	if free, err := os.ReadFile(filepath.Join("/proc/sys/vm", "nr_hugepages")); err != nil || strings.TrimSpace(string(free)) != "0" {
		tc.T.Log("this machine has huge pages, so huge_pages=on would start")
		return
	}
	p := tc.PrimaryNode()
	tc.CheckOutput(p, 0, "pgquorum config set huge_pages=on", "A restart is pending for huge_pages")
	tc.CheckOutput(p, 1, "pgquorum restart", "huge_pages, which was taken back there")
	if turns := tc.StatusDoc().Restart.Turns; len(turns) != 1 || turns[0] == p {
		tc.T.Errorf("it went on to %v", turns)
	}
	tc.CheckOutput(p, 1, "pgquorum restart", "nothing was done")
	tc.CheckOutput(p, 0, "pgquorum config rollback", "changes huge_pages")
}

func restartWithSwitchover(tc *harness.Cluster) {
	p, before := tc.PrimaryNode(), tc.StatusDoc().Epoch
	tc.CheckOutput(p, 0, `psql -XU postgres -c "alter system set wal_level = logical" -c "alter system set max_locks_per_transaction = 128" && pgquorum restart`,
		"Postgres was restarted on pg1, pg2, pg3")
	checkNoPendingRestart(tc, before+1)
}
