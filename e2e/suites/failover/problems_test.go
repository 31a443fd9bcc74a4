// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// receiver writes the first line and the body of each request to a line of /tmp/received.
const receiver = `perl -MIO::Socket::INET -e '$| = 1; $s = IO::Socket::INET->new(LocalPort => 8080, Listen => 9) or die; fork and exit;
	while ($c = $s->accept) { $n = 0; ($l = <$c>) =~ s/\s+$//; while (<$c>) { $n = $1 if /^content-length: (\d+)/i; last if /^\r$/ }
	read $c, $b, $n; print "$l $b\n"; print $c "HTTP/1.0 200 OK\r\n\r\n"; close $c }' >/tmp/received 2>&1 </dev/null`

// TestTwoProblems: neither hides the other from any reader, and the webhook hears of their ends.
func TestTwoProblems(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	tc := harness.StartIdleCluster(t, harness.Options{Disk: harness.SmallDisk, Env: map[string]string{
		"PGQUORUM_NOTIFY": "http://pg1:8080/events", "PGQUORUM_NOTIFY_ALIVE": "http://pg1:8080/alive",
	}})
	get := func(path string) string {
		return `{ exec 3<>/dev/tcp/127.0.0.1/8008 && printf 'GET ` + path + ` HTTP/1.0\r\n\r\n' >&3 && cat <&3; }`
	}
	p := tc.AwaitRedundancy().Primary
	other := tc.OtherNode(p)
	tc.ExecAsPostgres("pg1", receiver)
	tc.WaitOutput("pg1", "cat /tmp/received", "GET /alive", 0)

	tc.MustSQL(p, "create extension if not exists pgquorum cascade")
	tc.MustSQL(p, "create role greedy login password 'greedy'")
	tc.MustSQL(p, "select pg_create_physical_replication_slot('unread', true)::text")
	tc.MustSQL(p, "select count(pg_logical_emit_message(true, 'filler', repeat('x', 1 << 20)))::text from generate_series(1, 70)")
	leave := takeAllConnections(tc, p, "greedy")
	codes := []string{"connections_exhausted", "wal_retained"}
	for _, code := range codes {
		tc.WaitOutput("pg1", `grep '"event":"problem"' /tmp/received`, `"code":"`+code+`"`, 0)
	}
	for _, code := range codes {
		tc.WaitOutput(other, "pgquorum status", "["+code+"]", 0)
		tc.WaitOutput(other, "pgquorum doctor", "["+code+"]", 1)
		tc.WaitOutput(other, get("/status"), `"code": "`+code+`"`, 0)
		tc.WaitOutput(p, get("/metrics"), `pgquorum_problem{code="`+code+`",scope="node"`, 0)
		tc.WaitOutput(other, `psql -U postgres -Atc 'select node, code from pgquorum.problems()'`, p+"|"+code, 0)
	}
	tc.CheckOutput(other, 0, "pgquorum status", "those of greedy")
	tc.CheckOutput("pg1", 1, get("/status")+" | cat - /tmp/received | grep greedy", "")
	const heartbeats = `sed -n '/"event":"problem"/,$p' /tmp/received | grep 'GET /alive'`
	tc.CheckOutput("pg1", 1, heartbeats, "")

	leave()
	tc.MustSQL(p, "select pg_drop_replication_slot('unread')::text")
	for _, code := range codes {
		tc.WaitOutput("pg1", `grep '"event":"problem_resolved"' /tmp/received`, `"code":"`+code+`"`, 0)
	}
	tc.WaitOutput("pg1", heartbeats, "", 0)
}

// TestForgottenSlot: a logical slot that stays behind on a former primary is named before it retains much.
func TestForgottenSlot(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	tc := harness.StartIdleCluster(t, harness.Options{Args: []string{"-c", "wal_level=logical", "-c", "hot_standby_feedback=on"}})
	old := tc.AwaitRedundancy().Primary
	if tc.MustSQL(old, "select (current_setting('server_version_num')::int < 160000)::text") == "true" {
		t.Skip("a standby of this version cannot use such a slot, and drops it")
	}
	const slot = "pg_1_sync_1_1" // of a table synchronisation, which does not become a failover slot
	tc.MustSQL(old, "select pg_create_logical_replication_slot('"+slot+"', 'pgoutput')::text")
	next := tc.OtherNode(old)
	tc.CheckOutput(next, 0, "pgquorum switchover --may-lose-slots "+next, "")
	tc.WaitOutput(next, "pgquorum status", old+": the logical slot "+slot+" has no consumer", 0)
	tc.MustSQL(old, "select pg_drop_replication_slot('"+slot+"')::text")
	tc.WaitOutput(next, "pgquorum status --json", `"problems": []`, 0)
}
