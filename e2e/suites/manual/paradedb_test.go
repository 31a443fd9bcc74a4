// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const (
	paradeDBVersion = "0.27.1" // of the example
	paradeDBStatus  = "docker compose exec -T db pgquorum status"
)

// swapParadeDB follows examples/paradedb/README.md with a version of ParadeDB.
func swapParadeDB(t *testing.T, version string) *harness.Project {
	image := harness.BashIn(t, ".", nil, "images/paradedb/build "+version)
	p := harness.NewProject(t, "examples/paradedb", "18")
	pinned := "paradedb/paradedb:" + paradeDBVersion + "-pg18"
	p.Sh("grep " + pinned + " compose.yml; sed -i 's#" + pinned + "#" + image + "#' compose.yml")
	for _, id := range []string{"paradedb-start", "paradedb-swap", "paradedb-status"} {
		t.Log(p.Sh(manual.Block(t, id)))
	}
	return p
}

// paradeSQL is the command that runs a statement as the example's user.
func paradeSQL(statement string) string {
	return `docker compose exec -T db psql -Atq -U myuser -d mydatabase -c "` + statement + `"`
}

// TestParadeDB: settings, jobs and vector indexes survive a failover, and the search index is never in use while it is
// stale: not after that, a power cut or pgquorum leave (PROTOCOL 8.6.b).
func TestParadeDB(t *testing.T) {
	needs.Declare(t, needs.Long)
	p := swapParadeDB(t, paradeDBVersion)
	const noneStale = `status=$(` + paradeDBStatus + ` --json); [[ $status != *indexes_stale* && $status != *indexes_withdrawn* ]]`
	p.Await(paradeDBStatus, "no standby has the bm25 indexes")
	p.Sh(noneStale)
	p.Sh(paradeSQL(`create table ticks (at timestamptz); create table items as select i id, array[i, i % 7, 1]::vector(3) v from generate_series(1, 5000) i;
		create index nearest on items using hnsw (v vector_l2_ops)`))
	p.Sh(paradeSQL("select cron.schedule_in_database('tick', '1 seconds', 'insert into ticks values (now())', 'mydatabase')") + " -d postgres")
	files := paradeSQL("select pg_relation_filenode('words') || ' ' || pg_relation_filenode('nearest')")
	before := strings.Fields(p.Sh(files))

	// isRebuiltAfter checks what the first client finds after an event, and waits for the rebuild.
	isRebuiltAfter := func(event string) {
		t.Helper()
		isOld := "pg_relation_filenode('words') = " + strings.Fields(p.Sh(files))[0]
		state := paradeSQL("select case when not indisvalid then 'index withdrawn' when " + isOld + " then 'index stale' else 'index rebuilt' end" +
			" from pg_index where indexrelid = 'words'::regclass and not pg_is_in_recovery()")
		p.Sh(event)
		p.Await("{ "+state+"; } | tee -a states", "index rebuilt")
		p.Sh("[[ $(<states) != *stale* ]]")
	}
	isRebuiltAfter("docker compose kill db1")
	p.Await(noneStale, "")
	t.Log(p.Sh(manual.Block(t, "paradedb-reindex")))
	if after := strings.Fields(p.Sh(files)); after[0] == before[0] || after[1] != before[1] {
		t.Errorf("the files of the search index and the vector index were %s, and are %s", before, after)
	}
	p.Sh(paradeSQL("truncate ticks"))
	p.Await(paradeSQL("select count(*) > 0 from ticks"), "t")
	const nearest = "select 'item ' || id || '.' from items order by v <-> '[5, 5, 1]' limit 1"
	got := p.Sh(paradeSQL("show shared_buffers; show shared_preload_libraries; explain " + nearest + "; " + nearest))
	if err := harness.ContainsAll(got, []string{"512MB", "pg_search,pg_cron", "Index Scan using nearest", "item 5."}); err != nil {
		t.Error(err)
	}

	// Whichever node wins, it has started as a standby.
	const all = "docker compose kill db1 db2 db3; docker compose start db1 db2 db3"
	p.Sh("docker compose start db1; " + paradeDBStatus + " --wait")
	isRebuiltAfter(all)

	// The node that built the first index has missed the later ones.
	p.Sh(paradeDBStatus + " --wait; docker compose exec -T db pgquorum switchover db2; " + paradeDBStatus + " --wait")
	p.Await(paradeSQL("select indisvalid from pg_index where indexrelid = 'words'::regclass"), "t")
	isRebuiltAfter("docker compose exec -T db1 pgquorum leave && rm compose.override.yml && docker compose up -d --remove-orphans")
}

// TestParadeDBStopsStandbys: the standbys are cloned after a WAL record that crashes them all, and can then take over.
func TestParadeDBStopsStandbys(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	p := swapParadeDB(t, "0.25.9")
	p.Await(paradeDBStatus, "each new bm25 index stops the standbys")
	p.Sh(paradeSQL("reindex index words"))
	for _, node := range []string{"db2", "db3"} {
		p.Await("docker compose logs "+node, `reason="postgres cannot replay a record of pg_search: FATAL:  replicas are not supported`)
	}
	p.Sh(paradeSQL("insert into notes values (2, 'waits for a copy')"))
	p.Sh(paradeDBStatus + " --wait; docker compose kill db1")
	p.Await(paradeSQL("table notes"), "waits for a copy")
}
