// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package commands

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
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
func checkSQLAPI(tc *harness.Cluster) {
	before := tc.AwaitRedundancy()
	p := before.Primary
	for _, example := range sqlExamples {
		query := manual.Block(tc.T, example.query)
		res, err := tc.ContainerOf(p).Exec(tc.Ctx, "psql", "-XU", "postgres", "-c", query)
		if err != nil || res.Code != 0 && !strings.Contains(query, "switchover") {
			tc.T.Fatalf("%s: %+v, %v", query, res, err)
		}
		tc.T.Logf("%s\n%s", query, res.Stdout)
		if example.output != "" && normalizePsql(res.Stdout) != normalizePsql(manual.Block(tc.T, example.output)) {
			tc.T.Errorf("block %s shows something else", example.output)
		}
		if id := operationID.FindString(res.Stdout); id != "" {
			now, err := tc.WaitEpoch(tc.Ctx, before.Epoch)
			tc.Must(err)
			waitOperation(tc, now.Primary, id, "done") // although p received the request
			p = now.Primary
		}
	}
	now := tc.AwaitRedundancy()
	tc.ExecOnPrimary("pgquorum store put lock/report free && pgquorum store delete lock/report") // the example's lock, expired or not
	if now.Epoch != before.Epoch+1 {
		tc.T.Errorf("epoch %d after %d, not one switchover", now.Epoch, before.Epoch)
	}
	id, err := tc.SQL(tc.Ctx, p, cluster.TransactionSQL)
	tc.Must(err)
	lsn, err := tc.SQL(tc.Ctx, p, "create table sql_of_"+p+" as select 1; select pg_current_wal_lsn()")
	tc.Must(err)
	checkExtensionUpdate(tc, p)
	checkStoreIndexApplied(tc)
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
			args := []string{"-XAtqU", "postgres", "-v", "ON_ERROR_STOP=1"}
			for part := range strings.SplitSeq(line, "; ") { // CALL wants no transaction around it
				args = append(args, "-c", part)
			}
			res, err := harness.Psql(tc.Ctx, tc.ContainerOf(n), args...)
			if err != nil || res.Code != 0 || res.Stdout == "" && !strings.HasPrefix(line, "call pgquorum.wait_for_primary") {
				tc.T.Errorf("%s: %s: %+v, %v", n, line, res, err)
			}
			if id := operationID.FindString(res.Stdout); id != "" {
				waitOperation(tc, n, id, "done")
			}
		}
		answer, err := tc.SQL(tc.Ctx, n, "select operation from pgquorum.switchover('pg9')")
		if err == nil { // the refusal took longer than the function waits
			waitOperation(tc, n, answer, "failed")
			answer, err = tc.SQL(tc.Ctx, n, "select message from pgquorum.operation('"+answer+"')")
		}
		if !strings.Contains(fmt.Sprint(answer, err), "pg9 is not a member") {
			tc.T.Errorf("%s: a switchover to nobody: %q, %v", n, answer, err)
		}
	}
	harness.NewDocShell(tc.T, tc.Environ()).Run("api-sql-socket")
	id, err = tc.SQL(tc.Ctx, tc.OtherNode(p), "select operation from pgquorum.failover()")
	tc.Must(err)
	waitOperation(tc, tc.OtherNode(p), id, "done")
}

// checkExtensionUpdate: ALTER EXTENSION UPDATE gives an older database the new functions, and their grants appear in
// its dumps.
func checkExtensionUpdate(tc *harness.Cluster, primary string) {
	tc.T.Helper()
	for _, x := range []struct{ db, runs, says string }{
		{"postgres", "create database old", ""},
		{"old", "create extension pgquorum version '1'; alter extension pgquorum drop function pgquorum.status; drop function pgquorum.status; " +
			"create function pgquorum.status() returns int return 1; alter extension pgquorum add function pgquorum.status; grant execute on function pgquorum.pause to oncall", ""},
		{"old", "alter extension pgquorum update", ""},
		{"old", "select primary_node from pgquorum.status()", primary},
	} {
		res, err := tc.ContainerOf(primary).Exec(tc.Ctx, "psql", "-XAtqU", "postgres", "-v", "ON_ERROR_STOP=1", "-d", x.db, "-c", x.runs)
		if err != nil || res.Code != 0 || strings.TrimSpace(res.Stdout) != x.says {
			tc.T.Fatalf("%s: %+v, %v", x.runs, res, err)
		}
	}
	dump, err := tc.Exec(tc.Ctx, primary, "pg_dump -U postgres -s old | grep pgquorum; psql -qU postgres -c 'drop database old'")
	if err != nil || !strings.Contains(dump, "GRANT ALL ON FUNCTION pgquorum.pause() TO oncall") || strings.Contains(dump, "CREATE FUNCTION") {
		tc.T.Errorf("a dump after the update, %v:\n%s", err, dump)
	}
}

// checkStoreIndexApplied: a key's version is its raft log index, which each node must report as applied.
func checkStoreIndexApplied(tc *harness.Cluster) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	version, err := tc.SQL(ctx, "pg1", "select pgquorum.store_put('counted', '')")
	tc.Must(err)
	for _, n := range tc.Nodes() {
		tc.Must(docker.Wait(ctx, "all nodes count the store's entries on "+n, func(ctx context.Context) error {
			got, err := tc.SQL(ctx, n, "select count(*) from pgquorum.log_stats() where applied >= "+version)
			if err == nil && got != "3" {
				err = fmt.Errorf("%s of 3 have applied %s", got, version)
			}
			return err
		}))
	}
}

// waitOperation waits until a node reports that an operation has reached state.
func waitOperation(tc *harness.Cluster, node, id, state string) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "the end of operation "+id, func(ctx context.Context) error {
		got, err := tc.SQL(ctx, node, "select state, message from pgquorum.operation('"+id+"')")
		if err == nil && !strings.HasPrefix(got, state+"|") {
			err = fmt.Errorf("it is %s", got)
		}
		return err
	}))
}
