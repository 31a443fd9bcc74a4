// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/internal/manual"
)

var (
	operationID = regexp.MustCompile(`pg\d-[a-z2-7]{12}`)
	figures     = regexp.MustCompile(`\d+`)
	gaps        = regexp.MustCompile(` +|-+`)
)

// sqlExamples are the ids of the SQL blocks in docs/reference/api.md, and of the output shown for them.
var sqlExamples = []struct{ query, output string }{
	{"api-sql-extension", ""},
	{"api-sql-members", "api-sql-members-output"},
	{"api-sql-grant", ""},
	{"api-sql-switchover", "api-sql-switchover-output"},
	{"api-sql-history", "api-sql-history-output"},
	{"api-sql-lsn", ""},
	{"api-sql-put", "api-sql-put-output"},
	{"api-sql-list", "api-sql-list-output"},
	{"api-sql-store-grant", ""},
}

// normalizePsql removes what varies in psql's output: numbers and column widths.
func normalizePsql(text string) string {
	text = figures.ReplaceAllString(operationID.ReplaceAllString(text, "ID"), "N")
	return gaps.ReplaceAllStringFunc(strings.TrimSpace(text), func(s string) string { return s[:1] })
}

// checkSQLAPI runs sqlExamples on the primary, and then each function on every node.
func checkSQLAPI(tc *testCluster) {
	before := tc.waitRedundant(time.Minute)
	p := before.Primary
	for _, example := range sqlExamples {
		query := manual.Block(tc.t, example.query)
		res, err := tc.container(p).Exec(tc.ctx, "psql", "-XU", "postgres", "-c", query)
		if err != nil || res.Code != 0 && !strings.Contains(query, "switchover") {
			tc.t.Fatalf("%s: %+v, %v", query, res, err)
		}
		tc.t.Logf("%s\n%s", query, res.Stdout)
		if example.output != "" && normalizePsql(res.Stdout) != normalizePsql(manual.Block(tc.t, example.output)) {
			tc.t.Errorf("block %s shows something else", example.output)
		}
		if id := operationID.FindString(res.Stdout); id != "" {
			now, err := tc.waitEpoch(tc.ctx, before.Epoch)
			tc.must(err)
			tc.waitOperation(now.Primary, id, "done") // although p received the request
			p = now.Primary
		}
	}
	now := tc.waitRedundant(time.Minute)
	if now.Epoch != before.Epoch+1 {
		tc.t.Errorf("epoch %d after %d, not one switchover", now.Epoch, before.Epoch)
	}
	id, err := tc.sql(tc.ctx, p, cluster.TransactionSQL)
	tc.must(err)
	lsn, err := tc.sql(tc.ctx, p, "create table sql_of_"+p+" as select 1; select pg_current_wal_lsn()")
	tc.must(err)
	tc.checkExtensionUpdate(p)
	tc.checkStoreIndexApplied()
	for _, n := range tc.Nodes() {
		for _, line := range []string{
			"call pgquorum.wait_for_lsn('" + lsn + "'); select * from sql_of_" + p, "call pgquorum.wait_for_primary()",
			"begin read only; select * from pgquorum.members()", "select * from pgquorum.status() where primary_node = '" + p + "'", "select * from pgquorum.leader()",
			"select * from pgquorum.health() where ready and node = '" + n + "'", "select * from pgquorum.history()", "select * from pgquorum.events(1)", "select * from pgquorum.explain()",
			"select * from pgquorum.log_stats() where applied > 0", "select * from pgquorum.transaction('" + id + "')",
			"select * from pgquorum.pause()", "select * from pgquorum.status() where paused", "select * from pgquorum.resume()", "select * from pgquorum.status() where not paused",
			"begin read only; select * from pgquorum.store_put('n', '" + n + "')", "select * from pgquorum.store_get('n', true) where value = '" + n + "'",
			"select * from pgquorum.store_list('n')", "select * from pgquorum.store_delete('n')", "select * from pgquorum.member_add('pg7')", "select * from pgquorum.member_remove('pg7')",
		} {
			args := []string{"psql", "-XAtqU", "postgres", "-v", "ON_ERROR_STOP=1"}
			for part := range strings.SplitSeq(line, "; ") { // CALL wants no transaction around it
				args = append(args, "-c", part)
			}
			res, err := tc.container(n).Exec(tc.ctx, args...)
			if err != nil || res.Code != 0 || res.Stdout == "" && !strings.HasPrefix(line, "call pgquorum.wait_for_primary") {
				tc.t.Errorf("%s: %s: %+v, %v", n, line, res, err)
			}
			if id := operationID.FindString(res.Stdout); id != "" {
				tc.waitOperation(n, id, "done")
			}
		}
		if _, err := tc.sql(tc.ctx, n, "select * from pgquorum.switchover('pg9')"); err == nil || !strings.Contains(err.Error(), "pg9 is not a member") {
			tc.t.Errorf("%s: a switchover to nobody: %v", n, err)
		}
	}
	newDocShell(tc.t, tc.Environ()).run("api-sql-socket")
	id, err = tc.sql(tc.ctx, tc.otherNode(p), "select operation from pgquorum.failover()")
	tc.must(err)
	tc.waitOperation(tc.otherNode(p), id, "done")
}

// checkExtensionUpdate: ALTER EXTENSION UPDATE gives an older database the new functions, and their grants appear in
// its dumps.
func (tc *testCluster) checkExtensionUpdate(primary string) {
	tc.t.Helper()
	for _, x := range []struct{ db, runs, says string }{
		{"postgres", "create database old", ""},
		{"old", "create extension pgquorum version '1'; alter extension pgquorum drop function pgquorum.status; drop function pgquorum.status; " +
			"create function pgquorum.status() returns int return 1; alter extension pgquorum add function pgquorum.status; grant execute on function pgquorum.pause to oncall", ""},
		{"old", "alter extension pgquorum update", ""},
		{"old", "select primary_node from pgquorum.status()", primary},
	} {
		res, err := tc.container(primary).Exec(tc.ctx, "psql", "-XAtqU", "postgres", "-v", "ON_ERROR_STOP=1", "-d", x.db, "-c", x.runs)
		if err != nil || res.Code != 0 || strings.TrimSpace(res.Stdout) != x.says {
			tc.t.Fatalf("%s: %+v, %v", x.runs, res, err)
		}
	}
	dump, err := tc.exec(tc.ctx, primary, "pg_dump -U postgres -s old | grep pgquorum; psql -qU postgres -c 'drop database old'")
	if err != nil || !strings.Contains(dump, "GRANT ALL ON FUNCTION pgquorum.pause() TO oncall") || strings.Contains(dump, "CREATE FUNCTION") {
		tc.t.Errorf("a dump after the update, %v:\n%s", err, dump)
	}
}

// checkStoreIndexApplied: a key's version is its raft log index, which each node must report as applied.
func (tc *testCluster) checkStoreIndexApplied() {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(time.Minute)
	defer cancel()
	version, err := tc.sql(ctx, "pg1", "select pgquorum.store_put('counted', '')")
	tc.must(err)
	for _, n := range tc.Nodes() {
		tc.must(docker.Wait(ctx, "all nodes count the store's entries on "+n, func(ctx context.Context) error {
			got, err := tc.sql(ctx, n, "select count(*) from pgquorum.log_stats() where applied >= "+version)
			if err == nil && got != "3" {
				err = fmt.Errorf("%s of 3 have applied %s", got, version)
			}
			return err
		}))
	}
}

// waitOperation waits until a node reports that an operation has reached state.
func (tc *testCluster) waitOperation(node, id, state string) {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, "the end of operation "+id, func(ctx context.Context) error {
		got, err := tc.sql(ctx, node, "select state, message from pgquorum.operation('"+id+"')")
		if err == nil && !strings.HasPrefix(got, state+"|") {
			err = fmt.Errorf("it is %s", got)
		}
		return err
	}))
}
