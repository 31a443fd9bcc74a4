// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"fmt"
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestDumpsOnReadPort: readers share an exported snapshot, which outlasts a VACUUM on the primary.
func TestDumpsOnReadPort(t *testing.T) {
	needs.Declare(t, needs.Long)
	p := startPooled(t, map[string]string{"PGQUORUM_STANDBY_FEEDBACK": "on"}, "-c", "max_standby_streaming_delay=0")
	primary := p.PrimaryNode()
	p.MustSQL(primary, insertRow)
	exporter, standby, _ := p.reader()
	importer := p.connect("port=5433")
	p.awaitReader(exporter, "select sum(i) || '' from (table rows union select 0) r", "1")
	dump := func(flags string) {
		p.MustExec(primary, fmt.Sprintf("PGPASSWORD='%s' pg_dump -h db -p 5433 -U app -t rows -Fd -j 4 -f $(mktemp -d) %s postgres", p.password, flags))
	}

	const begin = "begin isolation level repeatable read"
	p.do(exporter, begin)
	snapshot := p.ask(exporter, "SELECT PG_EXPORT_SNAPSHOT()")
	dump("--snapshot " + snapshot) // from another address
	dump("")
	update := func(to string) {
		p.MustSQL(primary, "update rows set i = "+to)
		p.MustSQL(primary, "vacuum rows")
		p.MustSQL(primary, "create table replayed"+to+" ()")
		p.await(standby, "select count(*) from replayed"+to, "0")
	}
	update("2")
	p.do(importer, begin+"; set transaction snapshot '"+snapshot+"'")
	if got := p.ask(importer, "select i::text from rows"); got != "1" {
		t.Errorf("the snapshot shows %s", got)
	}

	// The user's setting wins, and shows the conflict.
	p.ExecOnPrimary("pgquorum config set hot_standby_feedback=off")
	p.await(primary, "select count(s.xmin) from pg_replication_slots s", "0")
	update("3")
	if _, err := importer.Exec(p.Ctx, "table rows"); err == nil {
		t.Error("the snapshot survives without feedback, so this test shows nothing")
	}
}
