// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// mountShop is a shop whose owner handles the data mount as that of a single server. The mount is a directory that .env names.
type mountShop struct{ *shop }

func newMountShop(t *testing.T, major string) mountShop {
	s := mountShop{newShop(t, "workflow", major, "db", "owner")}
	s.Sh(`sed -i -E 's/^( +)postgres:( \{|$)/\1db:\2/; s/"postgres:store/"db:store/; s/- storage:/- ${DATA}:/' compose.yml
		[ ` + major + ` != 18 ] || sed -i '/PGDATA=/d; s,/var/lib/postgresql/data,/var/lib/postgresql,' compose.yml
		mkdir disk; echo "DATA=$PWD/disk/data" >>.env`)
	return s
}

// onDisk runs a script as root in the directory that has the mount and its clones.
func (s mountShop) onDisk(script string) string {
	s.T.Helper()
	return s.Sh(fmt.Sprintf(`docker run --rm --network none -v "$PWD/disk:/disk" -w /disk --entrypoint sh %s -ec '%s'`, harness.Image(), script))
}

// archive returns the number of rows that the archive has. tar ends with 1 if a file changes meanwhile.
func (s mountShop) archive(name string) int {
	s.onDisk("tar -C data -cf " + name + ".tar . || [ $? = 1 ]")
	return s.rows
}

func (s mountShop) down() { s.Sh("docker compose down") }

func (s mountShop) putBack(name string) {
	s.onDisk("find data -mindepth 1 -delete; tar -C data -xpf " + name + ".tar")
}

// asks starts the database, and returns the question of its nodes. None of them may have started Postgres.
func (s mountShop) asks(finding string) string {
	s.T.Helper()
	s.Sh("docker compose up -d db")
	const status = "{ docker compose exec -T %s pgquorum status || true; }"
	for _, service := range []string{"db1", "db2", "db3", "db"} {
		s.Await(fmt.Sprintf(status, service)+" | tr -s ' \\n' ' '", "the data mount of db1 "+finding)
	}
	s.expect("docker compose logs db1 db2 db3 | { grep -c 'database system' || true; }", "0")
	question := s.Sh(fmt.Sprintf(status, "db"))
	s.T.Log(question)
	return question
}

// answer runs the command of a question that has these words.
func (s mountShop) answer(question, words string) {
	s.T.Helper()
	command := harness.LineWith(question, words)
	if !strings.HasPrefix(command, "docker compose ") {
		s.T.Fatalf("no command with %q in:\n%s", words, question)
	}
	s.T.Log(s.Sh(strings.Replace(command, " exec ", " exec -T ", 1)))
}

// has waits until the cluster is redundant with exactly these rows, and adds more.
func (s mountShop) has(rows int, stage string) {
	s.T.Helper()
	s.Await(s.exec("pgquorum status --wait"), "")
	s.Sh("docker compose up -d")
	s.rows = rows
	s.work(stage)
}

// keptAside checks how often data has been set aside in a directory of the disk.
func (s mountShop) keptAside(dir, name string, want int) {
	s.T.Helper()
	got := s.onDisk(fmt.Sprintf(`find %s/pgquorum-cluster -path "*/aside.2*/%s/global/pg_control" | wc -l`, dir, name))
	if got != strconv.Itoa(want) {
		s.T.Fatalf("%s keeps %s copies of %s aside, not %d", dir, got, name, want)
	}
}

// TestMountArchive puts archives of the running first node back, and tries each answer (PROTOCOL 9.19).
func TestMountArchive(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newMountShop(t, "18")
	s.start()
	s.swap("--backup ./backups")
	s.Sh(s.exec("pgquorum backup --wait"))
	atNight := s.archive("night")
	s.work("after the night")

	s.down()
	s.onDisk("mv data earlier; mkdir data")
	s.putBack("night")
	question := s.asks("is older")
	s.down()
	s.onDisk("rm -r data; mv earlier data")
	s.answer(question, "up -d")
	s.has(s.rows, "with the earlier mount")

	s.down()
	s.putBack("night")
	s.answer(s.asks("is older"), "use clones")
	s.has(s.rows, "with the data of the clones")
	s.keptAside("data", "data", 1)

	if s.Primary("db") == "db1" {
		s.Sh(s.exec("pgquorum switchover db2") + "; " + s.exec("pgquorum status --wait"))
	}
	onStandby := s.archive("standby")
	s.work("after the archive of a standby")
	s.down()
	s.putBack("standby")
	s.asks("is older")
	s.Sh(manual.Block(t, "mount-use"))
	s.has(onStandby, "with the archive of a standby")
	s.keptAside("data-db2", "data", 1)

	s.down()
	s.putBack("night")
	s.answer(s.asks("has the data of another cluster"), "use mount")
	s.has(atNight, "with the archive of the cluster before")
	s.keptAside("data-db3", "data", 2)
	t.Log(s.Sh(s.exec("pgquorum status")))
	s.Sh(s.exec("pgquorum backup --wait") + " || " + s.exec("pgquorum backup --take-over --wait"))
	s.expect(s.exec("pgquorum dump --at latest -d flows -t orders | grep -c ^order-"), strconv.Itoa(s.rows))
}

// TestMountShutDown puts back the archive of a stopped project, whose unlogged rows a single server would keep (PROTOCOL 9.10).
func TestMountShutDown(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newMountShop(t, "18")
	s.start()
	s.swap("--backup ./backups")
	s.Sh(s.exec("pgquorum backup --wait"))
	const addToCache = "insert into cache default values; select count(*), max(id) from cache"
	s.expect(asApp("create unlogged table cache (id serial); "+addToCache), "1|1")
	s.down()
	atNight := s.archive("night")
	s.Sh("docker compose up -d db")
	s.has(s.rows, "after the night")
	s.expect(asApp(addToCache), "2|2")

	s.down()
	s.putBack("night")
	s.asks("is older")
	s.Sh("docker compose stop db3")
	const status = "{ docker compose exec -T db1 pgquorum status || true; }"
	s.Await(status, "up -d db3")
	s.Sh("docker compose exec -dT db1 pgquorum use mount")
	s.Await(status+" | tr -s ' \\n' ' '", "use mount is under way")
	s.answer(s.Sh(status), "up -d db") // db2 too, if it is just restarting
	s.has(atNight, "with the archive")
	s.expect(asApp(addToCache), "2|2")
	s.expect(asApp("select timeline_id > 1000 from pg_control_checkpoint()"), "t")

	s.Sh(s.exec("pgquorum backup --wait"))
	s.work("after the backup")
	s.Await(s.exec("pgquorum dump --at latest -d flows -t orders | grep -c ^order-"), strconv.Itoa(s.rows))
	s.failOver()
}

// TestMountSingleServer puts back an archive from before the swap, in the layout whose mount is the data directory itself.
func TestMountSingleServer(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newMountShop(t, "15")
	s.start()
	s.down()
	before := s.archive("single")
	s.swap("")

	s.down()
	s.putBack("single")
	s.answer(s.asks("has the data of a single server"), "use clones")
	s.has(s.rows, "with the data of the clones")
	s.keptAside("data", "single-server", 1)

	s.down()
	s.onDisk("tar -C data -xpf single.tar") // over the node's files, which stay
	s.answer(s.asks("has the data of a single server"), "use mount")
	s.has(before, "with the archive")
	s.keptAside("data", "data", 1)
	s.keptAside("data-db2", "data", 1)
	s.leave()
}

// TestMountEmpty gives the project an empty directory: for a trial with a copy of its files, for a new disk, and to begin again.
func TestMountEmpty(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newMountShop(t, "18")
	s.start()
	s.swap("")
	s.down()

	s.Sh("mkdir original; cp -a .env compose.override.yml pgquorum-db original; sed -i s,disk/data,disk/trial, .env")
	s.answer(s.asks("is empty"), "compose down")
	s.Sh(strings.Replace(manual.Block(t, "mount-copy"), "docker compose up -d", "docker compose up -d db", 1))
	inOriginal := s.rows
	s.has(0, "in the trial")
	s.down()
	s.Sh("rm -r pgquorum-db; cp -a original/. .")
	s.Sh("docker compose up -d db")
	s.has(inOriginal, "in the original")

	s.down()
	s.onDisk("rm -r data")
	s.answer(s.asks("is empty"), "use clones")
	s.has(s.rows, "on a new disk")

	s.Sh("docker compose rm -sf db1")
	s.onDisk("rm -r data")
	s.Sh("docker compose up -d db1; docker compose exec -T db1 pgquorum status --wait")
	s.work("after a rebuild beside the running clones, which needs no answer")

	s.down()
	s.onDisk("rm -r data")
	s.answer(s.asks("is empty"), "use mount")
	s.has(0, "with a new database")
	s.keptAside("data-db2", "data", 1)
}
