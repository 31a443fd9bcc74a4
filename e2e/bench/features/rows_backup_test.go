// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package features

import (
	"fmt"
	"time"
)

const (
	ourBackup   = "pgquorum backup --wait"
	theirBackup = "pgbackrest backup --type=full"

	// replayed is the number of transactions between a base backup and the point to which it is restored.
	replayed = 1000

	toPoint = "--type=name --target=point --target-action=promote"
)

// theirDump restores into a directory beside the data, as `dump --at` does.
const theirDump = `scratch=/var/lib/postgresql/scratch
	pgbackrest restore --pg1-path=$scratch --archive-mode=off ` + toPoint + `
	pg_ctl start -s -w -t 3600 -D $scratch -l /tmp/log -o '-p 5433 -c fsync=off -c hot_standby=off'
	until pg_isready -q -p 5433; do sleep 0.02; done
	pg_dump -p 5433 -a -t log
	pg_ctl stop -s -D $scratch -m immediate
	rm -r $scratch`

func backupRows() []row {
	noSlower := Target{Times: 1}
	both := func(name string, in sizes, target Target, ours, theirs way) row {
		return row{name: name, beside: "pgBackRest", sizes: in, target: target, ours: ours.on(backedUp), plain: theirs.on(archived)}
	}
	checkpoint := func(p *project) { p.sql("CHECKPOINT") }
	return []row{
		both("A base backup", ofBoth, noSlower,
			way{first: (*project).awaitArchiving, before: checkpoint, job: inService("db", ourBackup)}, way{before: checkpoint, job: inService("db", theirBackup)}),
		both("1,000 commits during a base backup", ofData, noSlower, way{job: commitsDuring(ourBackup)}, way{job: commitsDuring(theirBackup)}),
		both("`dump --at`", ofBoth, Target{},
			way{first: makeRestorable, job: dump("pgquorum dump --at point:point -a -t log")}, way{first: makeRestorable, job: dump(theirDump)}),
		both("A restore on a new host", ofBoth, noSlower,
			restoreOnNewHost(`docker run --rm -v "$PWD:/out" pgquorum:18 init --from compose.yml --restore latest`), restoreOnNewHost("touch backups/order")),
		both("`restore --at`", ofData, Target{},
			way{before: spoil, job: untilCommit(inDB + "pgquorum restore --at point:point --may-lose-commits"), after: func(p *project) {
				expectRestored(p)
				p.Sh(inDB + "pgquorum restore --finish")
				p.Sh(inDB + ourBackup) // or the first one of the restored data would fall into the other's turn
			}},
			way{before: spoil, job: untilCommit("echo --delta " + toPoint + " >backups/order; docker compose restart db"), after: expectRestored}),
	}
}

// makeRestorable leaves both tools the same work: a base backup, some transactions, and a restore point in an archived segment.
func makeRestorable(p *project) {
	p.sql("TRUNCATE log")
	backup, awaitSegment := theirBackup, inDB+"pgbackrest check"
	if p.layout == backedUp {
		backup, awaitSegment = ourBackup, "until ls backups/db/*/wal/$segment.zst; do sleep 0.1; done"
	}
	p.Sh(inDB + backup)
	p.inClient(fmt.Sprintf("pgbench -n -f write.sql -t %d", replayed))
	p.sql("SELECT pg_create_restore_point('point')")
	p.Sh("segment=" + p.sql("SELECT pg_walfile_name(pg_switch_wal())") + "; " + awaitSegment)
}

func spoil(p *project) {
	makeRestorable(p)
	p.sql("TRUNCATE log")
}

func expectRestored(p *project) {
	p.expect("SELECT count(*) FROM log", replayed)
	p.expect("SELECT count(*) FROM orders", p.input.orders())
}

func dump(script string) job {
	return inService("db", fmt.Sprintf(`(($({ %s; } | grep -cP '^\d+\t') == %d))`, script, replayed))
}

// restoreOnNewHost begins each turn without volumes, and with the same backups. order asks for the restore.
func restoreOnNewHost(order string) way {
	return way{
		first: func(p *project) {
			makeRestorable(p)
			p.Sh("docker compose stop; cp -a backups saved")
		},
		before: shell("docker compose down -v; rm -r backups; cp -a saved backups; " + order),
		job:    untilCommit(up),
		after: func(p *project) {
			expectRestored(p)
			p.Sh("docker compose kill") // before a base backup of the restored data falls into the other's turn
		},
		last: func(p *project) {
			p.Sh(up)
			p.awaitReady()
		},
	}
}

// commitsDuring is the time that four busy clients need for 1,000 commits while a base backup runs.
func commitsDuring(backup string) job {
	return func(p *project) time.Duration {
		stop := p.startLoad("exec pgbench -n -M prepared -c 4 -T 3600 -f transaction.sql", "log")
		defer stop()
		const lastID = "sql -c 'SELECT max(id) FROM log'"
		out, took := p.exec(p.container("db"), "before=$("+lastID+"); "+backup+" >&2; echo $(($("+lastID+") - before))")
		var commits time.Duration
		if _, err := fmt.Sscan(out, &commits); err != nil || commits == 0 {
			p.T.Fatalf("commits during the backup: %q", out)
		}
		return 1000 * took / commits
	}
}
