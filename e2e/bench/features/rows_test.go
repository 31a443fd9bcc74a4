// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package features

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// row is a job, with two ways to do it.
type row struct {
	name, beside string
	sizes        sizes
	major        string // of the data, if not 18
	target       Target
	ours, plain  way
}

// sizes has the inputs on which a row runs, and how it describes each.
type sizes map[axis]func(input) string

var (
	ofData    = sizes{byBytes: dataSize}
	ofCatalog = sizes{byCatalog: catalogSize}
	ofBoth    = sizes{byBytes: dataSize, byCatalog: catalogSize}
)

// way is how a project does a job. Only the job is measured. It checks its work itself, or after does.
type way struct {
	layout layout
	first  step // before all turns
	before step
	job    job
	after  step
	last   step // after all turns
}

func (w way) on(l layout) way {
	w.layout = l
	return w
}

// allRows is in an order that changes the layouts seldom.
func allRows() []row {
	oneBeside := func(l layout, name string) pairing { return pairing{"One node", backedUp, l, name} }
	one, bulk := oneBeside(single, "the plain server"), oneBeside(archived, "a server that pgBackRest archives")
	three := pairing{"Three nodes", threeNodes, replicated, "three plain servers"}
	threeBesideOne := pairing{"Three nodes", threeNodes, single, "the plain server"}
	everyday, none := Target{Times: 1.1}, Target{}
	return slices.Concat(
		[]row{swapRow()},
		one.rows(everyday, slices.Concat(statements(), requests("disable", ""), bulkReads())...),
		one.rows(Target{Times: 1.3}, restart()),
		one.rows(none, stopsAndStarts()...),
		bulk.rows(everyday, copyIn()),
		backupRows(),
		[]row{growthRow()},
		three.rows(none, slices.Concat(statements(), bulkReads(), []habit{copyIn()})...),
		three.rows(Target{Times: 1, More: 1}, restart()),
		three.rows(none, stopsAndStarts()...),
		statusRows(),
		[]row{switchoverRow(), cloneRow()},
		threeBesideOne.rows(Target{Times: 1.3}, requests("require", ", with TLS")...),
		[]row{leaveRow(), upgradeRow()},
	)
}

// habit is a job that is typed alike in both projects.
type habit struct {
	name  string
	sizes sizes
	way
}

// pairing is a layout of each project.
type pairing struct {
	name        string
	ours, plain layout
	beside      string
}

func (p pairing) rows(target Target, habits ...habit) (rows []row) {
	for _, h := range habits {
		rows = append(rows, row{name: p.name + ": " + h.name, beside: p.beside, sizes: h.sizes, target: target, ours: h.on(p.ours), plain: h.on(p.plain)})
	}
	return rows
}

// pgbench runs a script so many times in all, and checks that all those runs succeeded.
func pgbench(name, command string, times int) habit {
	return habit{name, sizes{byCatalog: sessionCount}, way{job: func(p *project) time.Duration {
		out, took := p.exec(p.client.ID, fmt.Sprintf("%s -n --random-seed=%d -c %d -t %d", command, p.input.seed, p.input.sessions, times/p.input.sessions))
		if !strings.Contains(out, fmt.Sprintf("processed: %d/%[1]d\n", times)) {
			p.T.Fatal(out)
		}
		return took
	}}}
}

func statements() []habit {
	return []habit{
		pgbench("single selects", "pgbench -M extended -f read.sql", 4000),
		pgbench("single inserts", "pgbench -M extended -f write.sql", 1000),
		pgbench("transactions of four statements", "pgbench -M extended -f transaction.sql", 600),
		{"a migration", sizes{byCatalog: migrationSize}, way{job: inClient("sql -f migration.sql")}},
	}
}

func requests(sslMode, suffix string) []habit {
	return []habit{
		pgbench("a connection per read"+suffix, "PGSSLMODE="+sslMode+" pgbench -C -f read.sql", 30),
		pgbench("a connection per write"+suffix, "PGSSLMODE="+sslMode+" pgbench -C -f write.sql", 30),
	}
}

var ofBatch = sizes{byBytes: batchSize}

const loadBatch = `sql -c 'TRUNCATE batch' -c '\copy batch FROM batch.tsv'`

func copyIn() habit {
	return habit{"`COPY` in", ofBatch, way{
		job:   inClient(loadBatch),
		after: func(p *project) { p.expect("SELECT count(*) FROM batch", p.input.batch()) },
	}}
}

func bulkReads() []habit {
	load := func(p *project) {
		if p.sql("SELECT count(*) FROM batch") == "0" {
			p.inClient(loadBatch + " -c 'VACUUM batch'")
		}
	}
	return []habit{
		{"`COPY` out", ofBatch, way{first: load, job: func(p *project) time.Duration {
			return inClient(fmt.Sprintf(`(($(sql -c 'COPY batch TO STDOUT' | wc -l) == %d))`, p.input.batch()))(p)
		}}},
		{"`pg_dump` by `exec`", ofBatch, way{first: load, job: func(p *project) time.Duration {
			return inService("db", fmt.Sprintf("(($(pg_dump -U postgres -t batch | wc -l) > %d))", p.input.batch()))(p)
		}}},
	}
}

func restart() habit {
	return habit{"`restart`", ofCatalog, way{before: (*project).awaitArchiving, job: untilCommit("docker compose restart"), after: expectNewServer}}
}

func stopsAndStarts() []habit {
	return []habit{
		{"`down` and `up -d`", ofCatalog, way{before: (*project).awaitArchiving, job: untilCommit("docker compose down; docker compose up -d"), after: expectNewServer}},
		{"`start`", ofCatalog, way{before: shell("docker compose stop"), job: untilCommit("docker compose start"), after: expectNewServer}},
		{"`stop`", ofCatalog, way{before: (*project).awaitArchiving, job: onHost("docker compose stop"), after: func(p *project) {
			p.Sh(`[ -z "$(docker compose ps -q)" ]; docker compose start`)
			expectNewServer(p)
		}}},
	}
}

func swapRow() row {
	return row{name: "The swap's pause", beside: "`up -d --force-recreate`", sizes: ofCatalog, target: Target{Times: 1.5},
		ours: way{layout: single, before: func(p *project) { p.describe(backedUp) }, job: pauseOf(up), after: func(p *project) {
			expectNewServer(p)
			p.become(single) // or its first base backup would fall into the other's turn
		}},
		plain: way{layout: single, job: pauseOf(up + " --force-recreate"), after: expectNewServer},
	}
}

func growthRow() row {
	grow := func(from, to layout) way {
		return way{layout: from, before: func(p *project) { p.describe(to) }, job: untilReady(up), after: func(p *project) {
			expectNewCopy("db2")(p)
			expectNewCopy("db3")(p)
			p.finishFirstStart()
		}}
	}
	return row{name: "Growth from one node to three", beside: "adding two standbys", sizes: ofBoth, ours: grow(oneNode, threeNodes), plain: grow(single, replicated)}
}

func statusRows() []row {
	const standbys = `sql -c "SELECT * FROM pg_stat_replication"`
	tenTimes := func(command, want string) string {
		return fmt.Sprintf(`for _ in {1..10}; do [[ $(%s) = *%s* ]]; done`, command, want)
	}
	status := func(name string, first step, ours, plain job) row {
		return row{name: "Ten times `status` " + name, beside: "`psql` and `pg_stat_replication`", sizes: ofCatalog,
			ours: way{layout: threeNodes, first: first, job: ours}, plain: way{layout: replicated, job: plain}}
	}
	remote := inClient(tenTimes(standbys, "streaming"))
	return []row{
		status("by the command", nil, inService("db", tenTimes("pgquorum status", "streaming")), inService("db", tenTimes(standbys, "streaming"))),
		status("by HTTP", nil, inClient(tenTimes(`exec 3<>/dev/tcp/db1/8008; printf 'GET /status HTTP/1.0\r\n\r\n' >&3; cat <&3`, "streaming")), remote),
		status("in SQL", func(p *project) { p.sql("CREATE EXTENSION IF NOT EXISTS pgquorum") },
			inClient(tenTimes(`sql -c "SELECT * FROM pgquorum.members()"`, "streaming")), remote),
	}
}

func switchoverRow() row {
	return row{name: "A switchover's pause", beside: "restarting the primary", sizes: ofCatalog,
		ours: way{layout: threeNodes, before: (*project).makeFirstNodePrimary, job: pauseOf(inDB + "pgquorum switchover db2"), after: func(p *project) {
			p.awaitReady()
			if primary := p.Primary("db"); primary != "db2" {
				p.T.Fatalf("the primary is %s", primary)
			}
		}},
		plain: way{layout: replicated, job: pauseOf("docker compose restart db"), after: expectNewServer},
	}
}

func cloneRow() row {
	return row{name: "A clone", beside: "`pg_basebackup`", sizes: ofBoth,
		ours: way{layout: threeNodes, before: (*project).makeFirstNodePrimary, job: onHost(inDB + "pgquorum reinit db3"), after: expectNewCopy("db3")},
		plain: way{layout: replicated, before: shell(`docker compose exec -T db3 sh -c 'rm $PGDATA/standby.signal'; docker compose stop db3`),
			job: untilReady("docker compose start db3"), after: expectNewCopy("db3")},
	}
}

func leaveRow() row {
	leave := way{before: (*project).makeFirstNodePrimary, job: timed((*project).leave), after: func(p *project) {
		expectNewServer(p)
		p.expect("SELECT count(*) FROM pg_stat_replication", 0)
		p.deleteLeftovers()
	}}
	return row{name: "`leave` of three nodes", beside: "removing two standbys", sizes: ofBoth, ours: leave.on(threeNodes), plain: leave.on(replicated)}
}

func upgradeRow() row {
	expectUpgraded := func(p *project) {
		p.expect("SELECT current_setting('server_version_num')::int / 10000", 18)
		p.expect("SELECT count(*) FROM orders", p.input.orders())
	}
	return row{name: "An upgrade from " + oldMajor + ", with its dry run", beside: "`pg_upgrade`", sizes: ofBoth, major: oldMajor,
		ours: way{layout: oneNode,
			first: func(p *project) {
				p.useImageOf("18")
				p.Sh(up)
				p.awaitReady()
			},
			job: untilCommit(inDB + "pgquorum upgrade"),
			after: func(p *project) {
				expectUpgraded(p)
				p.Sh(inDB + "pgquorum upgrade --undo --may-lose-commits")
				p.awaitReady()
			}},
		plain: way{layout: single, before: func(p *project) { p.describe(upgraded) }, job: untilCommit(up), after: expectUpgraded},
	}
}
