// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestApplicationJobs does the manual's jobs that are an application's own SQL, in one project with three nodes and backups.
func TestApplicationJobs(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := swappedShop(t, "--backup ./backups")
	restoreRows(s)
	electLeader(s)
}

// asApp returns a command that runs statements as the application's role, and prints their bare results.
func asApp(statements string) string {
	return inDB + "psql -XAtq -v ON_ERROR_STOP=1 -U app shop <<'END'\n" + statements + "\nEND"
}

// restoreRows follows docs/guides/restore.md#restore-the-rows-of-a-table. What was written after the mistake stays, and so does the sequence.
func restoreRows(s shop) {
	s.run(asApp("ALTER TABLE orders ADD total int, ADD number serial; UPDATE orders SET total = id"))
	s.run(inDB + "pgquorum backup --wait")
	moment := s.run(asApp("SELECT now()"))
	s.run(asApp("UPDATE orders SET total = 0; UPDATE orders SET total = 7 WHERE id = 1; INSERT INTO orders VALUES (1001, 30)"))
	const summary = "SELECT format('total %s, last number %s.', sum(total), (SELECT last_value FROM orders_number_seq)) FROM orders"
	s.run(asApp(summary), "total 37, last number 1001.")

	s.run("MOMENT='"+moment+"' DATABASE=shop TABLE=orders OWNER=app\n"+s.block("restore-rows"), "COPY 1000")
	s.run(asApp(s.block("restore-rows-repair")))
	s.run(asApp(summary), "total 500536, last number 1001.") // 7, the sum from 2 to 1000, and 30
}

// electLeader lets two competitors follow docs/guides/connect.md#elect-a-leader through a switchover and a failover.
func electLeader(s shop) {
	s.run(asApp("CREATE TABLE work (id bigserial, term uuid)"))
	s.run(inDB + "sh -c 'cat >/tmp/leader.sql' <<'END'\n" + s.block("leader-session") + "\nEND")
	for range 2 {
		s.run("docker compose exec -d -e PGPASSWORD=secret db sh -c 'while :; do psql -Xq -h db -U app shop -f /tmp/leader.sql; sleep 1; done >/dev/null 2>&1'")
	}
	// A leader that wrote beside another would begin a second run of rows.
	const leaders = `SELECT format('%s leaders in %s runs', count(DISTINCT term), count(*) FILTER (WHERE term IS DISTINCT FROM before))
		FROM (SELECT term, lag(term) OVER (ORDER BY id) AS before FROM work) w`
	afterMoreWork := func(want string) {
		s.T.Helper()
		rows := s.Sh(asApp("SELECT count(*) FROM work"))
		s.Await(asApp("SELECT 'working' FROM work HAVING count(*) > 20 + "+rows), "working")
		s.run(asApp(leaders), want)
	}
	afterMoreWork("1 leaders in 1 runs")

	s.run(s.block("operate-switchover"), "is the primary now")
	s.awaitRedundancy()
	afterMoreWork("1 leaders in 1 runs")

	killed := s.Primary("db")
	s.Sh("docker compose kill " + killed)
	s.Await(inDB+"pgquorum history", killed+"'s container died")
	afterMoreWork("2 leaders in 2 runs")
}
