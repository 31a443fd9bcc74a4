// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestQuietLog: an adoption, switchovers and rolling restarts under a writer log no error, while those of users and of a
// broken WAL stream remain. TestFreshStack checks a bootstrap.
func TestQuietLog(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	const (
		pgquorum = "docker compose exec -T db pgquorum "
		psql     = "docker compose exec -T app psql -XAt "
		logs     = "docker compose logs --no-color db db1 db2 db3"
	)
	p := harness.NewProject(t, "e2e/testdata/shop", "18")
	p.Sh("docker compose up -d; " + psql + "-c 'create table orders (at timestamptz)'")
	p.Swap("")
	p.Sh(pgquorum + "status --wait")
	// On a busy machine, a handover can outlast the gateway's wait, and end the writer's session.
	p.Sh(`docker compose exec -d app sh -c "while :; do echo 'insert into orders values (now()) \\\\watch 0.1' | psql; sleep 1; done"`)
	for _, step := range []string{pgquorum + "switchover", pgquorum + "restart", pgquorum + "switchover"} {
		p.Sh(step + "; " + pgquorum + "status --wait")
	}
	for _, node := range []string{"db1", "db2", "db3"} {
		if first := harness.FirstLines(p.Sh("docker compose logs --no-color "+node), 1); !strings.Contains(first, "starting pgquorum version=") {
			t.Errorf("the log begins with %s", first)
		}
		p.Sh("docker restart $(docker compose ps -q " + node + ")")
		p.Await("docker compose exec -T "+node+" pgquorum status --wait", "")
	}
	done := p.Sh(psql + "-c 'select now()'")
	p.Await(psql+`-c "select count(*) > 30 from orders where at > '`+done+`'"`, "t") // by then, no line is held back
	harness.CheckNoWarnings(t, p.Sh(logs+" | grep -v ' WRN '"))                      // a container that is slow to restart is missed by its peers

	p.Sh(psql + "-c 'select 1/0' -c 'select pg_terminate_backend(pg_backend_pid())' || true")
	p.Await(logs, "ERROR:  division by zero")
	p.Await(logs, "FATAL:  terminating connection due to administrator command")
	// A kill would not do: the standbys may stop their WAL receivers for the election before those notice it.
	p.Sh(psql + "-c 'select pg_terminate_backend(pid) from pg_stat_replication'")
	p.Await(logs, "FATAL:  could not receive data from WAL stream")
	p.Sh(pgquorum + "status --wait; docker compose exec -T db1 pgquorum log-level debug; docker compose kill " + p.Primary("db"))
	p.Await(logs+" | grep DBG", "pgquorum_probe")
}
