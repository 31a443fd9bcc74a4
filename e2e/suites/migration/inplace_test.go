// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// These tests are about what a node in place adds, and about its own failures. The suite habits compares it with the
// plain server.

const (
	stateInPlace = "$PGDATA/pgquorum-cluster/pgsql_tmp"
	traces       = "select (select count(*) from pg_replication_slots) + (select count(*) from pg_roles where rolname ~ 'pgquorum')"
	serverStart  = "select pg_postmaster_start_time()"
	// theNode is the PID of the guardian's child, for a shell in the container.
	theNode = `$(grep -la "in-place-nod[e]" /proc/[0-9]*/cmdline | cut -d/ -f3)`
)

// newShopInPlace swaps a project with the default shape, and waits for its first base backup.
func newShopInPlace(t *testing.T, major string) *shop {
	s := newPlainShop(t, major, func(*harness.Project) string { return "localhost/library/postgres:" + major })
	s.swapInPlace()
	return s
}

func (s *shop) swapInPlace() {
	s.printed = s.SwapAsTyped("--backup ./backups")
	s.work("after the swap")
	s.Sh(s.exec("pgquorum status --wait") + "; " + s.exec("pgquorum backup --wait"))
}

func (s *shop) inServer(script string) string { return s.exec("sh -ec '" + script + "'") }

// expectBackedUp checks that the backups have every row.
func (s *shop) expectBackedUp() {
	s.T.Helper()
	s.Sh(s.exec("pgquorum status --wait"))
	s.expect(s.exec("pgquorum dump --at latest -t orders | grep -c ^order-"), strconv.Itoa(s.rows))
}

func (s *shop) expectFolders(n int) {
	s.T.Helper()
	s.expect(s.exec("pgquorum backups | grep -c 'restorable from'"), strconv.Itoa(n))
}

// TestInPlace: no failure of the node touches the server or leaves a gap in the backups, and the way back is one file.
func TestInPlace(t *testing.T) {
	const dataDir = "/var/lib/postgresql/data/with/a/path/that/leaves/no/room/for/a/socket"
	s := newPlainShop(t, "18", func(p *harness.Project) string {
		p.Sh("printf '%s\\n' 'FROM localhost/library/postgres:18' 'ENV PGDATA=" + dataDir + "' | docker build -q -t " + p.Name + "-deep -")
		return p.Name + "-deep"
	})
	s.swapInPlace()
	s.expect(asApp(traces+"; show ssl; show data_directory"), "0\noff\n"+dataDir)
	started := s.Sh(asApp(serverStart))

	s.Sh(s.inServer("kill -STOP " + theNode))
	s.Sh("! " + s.exec("pgquorum status")) // its timeout is longer than a lease
	s.work("beside a stalled node")
	s.Sh(s.inServer("kill -CONT " + theNode))
	s.expectBackedUp()

	s.Sh(s.inServer("kill -KILL " + theNode))
	s.work("beside a killed node")
	s.Await("docker compose logs db", "postgres runs without pgquorum")
	s.Await(s.exec("pgquorum status"), "restorable to any time")
	s.expect(asApp(serverStart), started)

	t.Log("checkpoints would recycle the WAL that a killed container has not archived")
	s.Sh(s.inServer("kill -STOP " + theNode + " $(grep -laP \"pgquorum\\x00archiv[e]\" /proc/[0-9]*/cmdline | cut -d/ -f3)"))
	for range 2 {
		s.work("before a kill")
		s.Sh(asApp("select pg_switch_wal(); checkpoint"))
	}
	s.Sh("docker compose kill db; docker compose up -d")
	s.work("after the kill")
	s.expectBackedUp()

	moment, rows := s.Sh(asApp(`select to_json(now())#>>'{}'`)), s.rows
	s.Sh(asApp("drop table orders"))
	s.Sh(s.exec("pgquorum restore --at " + moment + " --may-lose-commits"))
	s.rows = rows
	s.work("after the restore")

	s.Sh("docker compose kill db; " + harness.LineWith(s.printed, "rm compose.override.yml"))
	s.work("on the plain server")
	s.expect(asApp(traces), "0")
}

// TestInPlaceFallsBack: whatever keeps the node from working, the server runs, and the failure is reported.
func TestInPlaceFallsBack(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newShopInPlace(t, "17")
	expectPlain := func(why string) {
		t.Helper()
		s.work("as a plain server: " + why)
		s.Await(s.exec("pgquorum status --json || true"), why)
		s.Sh("! " + s.exec("pgquorum status --wait") + " >told; grep 'no backups are taken' told; docker compose logs db | grep -c 'so no backups are taken'")
	}
	s.Sh(`docker compose exec -d app perl -MIO::Socket::INET -e '$s = IO::Socket::INET->new(LocalPort => 8080, Listen => 9);
		while ($c = $s->accept) { sysread $c, $b, 9999 until $b =~ /}/; open F, ">>/tmp/received"; print F $b; close F; $b = "";
		print $c "HTTP/1.0 200 OK\r\n\r\n"; close $c }'
		printf '%s\n' PGQUORUM_NOTIFY=http://app:8080/ PGQUORUM_BACKUP_KEEP=soon >>pgquorum-db/settings.env; docker compose up -d`)
	expectPlain("PGQUORUM_BACKUP_KEEP")
	s.Sh("! " + s.exec("pgquorum doctor") + " >told; grep plain_server told; ! " + s.exec("pgquorum backup") + " 2>told; grep 'without pgquorum' told")
	s.Await("docker compose exec -T app cat /tmp/received", "plain_server")
	s.Sh("sed -i '/=soon/d' pgquorum-db/settings.env; docker compose up -d")
	s.work("with good variables")
	s.expectBackedUp()
	s.expectFolders(1)

	s.Sh(s.inServer("rm "+stateInPlace+"/boot; mkdir -p "+stateInPlace+"/departure.json/x") + "; docker compose restart db")
	expectPlain("departure.json")
	s.Sh(s.inServer("rm -r "+stateInPlace+"/departure.json") + "; docker compose restart db")
	s.work("with a damaged state")
	s.Await("docker compose logs db", "begins again")
	s.Sh(s.exec("pgquorum status --wait") + "; " + s.exec("pgquorum backup --wait"))
	s.expectBackedUp()

	t.Log("a mistake in the server's own settings ends the container, as it did before")
	s.Sh(s.inServer("echo nonsense >>$PGDATA/postgresql.conf") + "; docker compose restart db")
	s.expect("docker wait $(docker compose ps -aq db)", "1")
	s.Sh(`docker compose run --rm db sh -c 'sed -i /^nonsense/d $PGDATA/postgresql.conf'; docker compose up -d`)
	s.work("with good settings")

	s.Sh(`sed -i '/^  db:/a\    entrypoint: [gosu, postgres, /usr/lib/postgresql/17/bin/postgres]' compose.yml; docker compose up -d`)
	s.work("with an entrypoint that passes the program by")
	s.Sh("! " + s.exec("pgquorum status --wait") + " 2>told; grep 'started Postgres without pgquorum' told")
	s.Sh(`sed -i '/entrypoint: .gosu/d' compose.yml; docker compose up -d`)
	s.work("with the node again")

	s.Sh(s.exec("pgquorum leave"))
	s.work("after leave")
	s.Sh(s.inServer("test ! -e $PGDATA/pgquorum-cluster"))
}

// TestInPlaceUpgrade: a new tag brings another PGDATA, and the mount stays that of 17.
func TestInPlaceUpgrade(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newShopInPlace(t, "15")
	const version = "select current_setting('server_version_num')::int / 10000"
	s.Sh(s.exec("pgquorum kit")) // no stop waits for the node's own copy (PROTOCOL 20.1)
	s.Sh("docker tag " + harness.OfficialImage(t, "18") + " localhost/library/postgres:18; sed -i '0,/postgres:15/s//postgres:18/' compose.yml; docker compose up -d")
	s.work("with the new tag")
	s.expect(asApp(version), "15")
	s.Sh(asApp("create unlogged table carts as select 7 i"))
	s.Sh(s.exec("pgquorum status --wait") + "; " + s.exec("pgquorum upgrade"))
	s.work("after the upgrade")
	s.expect(asApp(version+"; table carts"), "18\n7")
	s.Sh(s.exec("pgquorum upgrade --undo --may-lose-commits"))
	s.rows -= 100
	s.work("after the undo")
	s.expect(asApp("table carts"), "7")
	s.Sh(s.exec("pgquorum upgrade") + "; docker compose restart db")
	s.work("after the second upgrade")
	s.Sh(s.exec("pgquorum status --wait") + "; " + s.exec("pgquorum backup --wait"))
	s.expectBackedUp()
	s.expect(asApp(version+"; "+traces), "18\n0")

	s.Sh(s.exec("pgquorum upgrade --finish"))
	s.Sh("! " + s.exec("pgquorum leave") + " 2>told; grep 'add PGDATA=/var/lib/postgresql/data ' told")
	s.Sh(`sed -i '/POSTGRES_PASSWORD/a\      - PGDATA=/var/lib/postgresql/data' compose.yml; docker compose up -d`)
	s.Sh(s.exec("pgquorum leave") + "; rm compose.override.yml; docker compose up -d")
	s.work("on the plain server")
}

// TestInPlaceLostHost restores behind an image's own entrypoint, which would run initdb before the program starts.
func TestInPlaceLostHost(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	s := newShop(t, "photos", "17", "database", "postgres")
	s.useImmichStandIn()
	s.start()
	s.swapInPlace()
	s.work("after the base backup")
	s.expectBackedUp()
	data := s.Sh("sed -n s/^DB_DATA_LOCATION=//p .env")
	s.Sh(fmt.Sprintf("docker compose kill; docker compose down -v; test -e %q/PG_VERSION; rm -r %[1]q; chown -R 1234 backups", strings.Trim(data, `"`)))
	s.SwapAsTyped("--restore latest")
	s.work("after the restore")
	s.Sh(s.exec("pgquorum status --wait") + "; " + s.exec("pgquorum backup --wait"))
	s.expectBackedUp()
	s.expect(asApp(traces), "0")
}

// TestInPlaceFollows moves in from a running server. Neither a restart nor a crash of the node leaves a second slot there.
func TestInPlaceFollows(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newPlainShop(t, "17", func(*harness.Project) string { return "localhost/library/postgres:17" })
	const onSource = "docker compose exec -T -e PGHOST=old app psql -XAtqw -c "
	s.Sh(`docker compose down; sed -i 's/^  db:/  old:/; s/^volumes:.*/volumes: {data: {}, new: {}}/' compose.yml
		sed -i '/^  app:/i\  db:\n    image: localhost/library/postgres:17\n    volumes: ["new:/var/lib/postgresql/data"]' compose.yml
		docker compose up -d old app
		docker run --rm -v "$PWD:/out" pgquorum:18 init --from compose.yml --service db --backup ./backups
		echo PGQUORUM_FOLLOW=postgresql://postgres:owner@old >>pgquorum-db/settings.env`)
	s.Await(onSource+"'select 1'", "1")
	s.Sh(`docker compose exec -T old sh -c 'echo host replication all all scram-sha-256 >>$PGDATA/pg_hba.conf'; ` + onSource + "'select pg_reload_conf()'")
	for _, event := range []string{"docker compose up -d", "docker compose restart db", s.inServer("kill -KILL " + theNode)} {
		s.Sh(event)
		s.rows++
		s.Sh(fmt.Sprintf(onSource+`"insert into orders values ('order-%d')"`, s.rows))
		s.Await(asApp("select count(*) from orders"), strconv.Itoa(s.rows))
		s.Await(s.exec("pgquorum status --wait"), "standby cluster")
	}
	s.expect(onSource+"'select count(*) from pg_replication_slots'", "1")
	s.Sh("docker compose stop old; " + s.exec("pgquorum promote"))
	s.work("after the promotion")
	s.Sh("docker compose restart db")
	s.work("after a restart")
	s.Sh(s.exec("pgquorum status --wait") + "; " + s.exec("pgquorum backup --wait"))
	s.expectBackedUp()
	s.expect(asApp(traces), "0")
}
