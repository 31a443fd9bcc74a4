// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"fmt"
	"os"
	"strings"

	"github.com/pgquorum/pgquorum/tools/manual"
)

const (
	inDB  = "docker compose exec -T db "
	sqlDB = inDB + "psql -XAtqw -U shop "
	up    = "docker compose up -d"
)

// habits are what people do to a Compose project with a plain server.
var habits = map[string]func(*year){
	"pull":          (*year).pull,
	"new-tag":       (*year).changeTag,
	"down-up":       commands("docker compose down", up),
	"down-images":   commands("docker compose down --rmi all", up),
	"down-volumes":  (*year).downWithVolumes,
	"restart":       commands("docker compose restart"),
	"restart-db":    (*year).restartDB,
	"recreate":      commands(up + " --force-recreate"),
	"kill-db":       commands("docker compose kill db", up),
	"kill-server":   (*year).killServer,
	"kill-all":      commands("docker kill $(docker compose ps -q)", "docker start $(docker compose ps -aq)"),
	"start-by-name": (*year).startByName,
	"own-file":      (*year).useOwnFileAlone,
	"setting":       (*year).changeSetting,
	"typo":          (*year).mistypeSetting,
	"password":      (*year).changePassword,
	"restore":       (*year).restoreDump,
	"git-add":       (*year).addToGit,
	"build":         (*year).buildApplication,
	"rename":        (*year).renameDirectory,
}

// question is a script whose output may differ between the two projects, as intended says.
type question string

const (
	restartsPostgres question = `docker compose exec -T app psql -XAtwc "select pg_postmaster_start_time() > '$(cat $JOURNAL/before)'"`
	servesAlone      question = `said=$(` + sqlDB + `-c "select 'serves'" 2>&1) || true; grep -oE '^serves|docker compose up -d' <<<$said | sort -u`
	// The guard's text is in the log.
	servesWithoutFile question = `docker compose -f compose.yml exec -T db psql -XAtw -U shop -c "select 'serves'" ||
		docker compose -f compose.yml logs db | grep -o 'THIS DATABASE IS IN A PGQUORUM CLUSTER' | sort -u`
	filesInGit         question = `git ls-files | grep -v 'ignore$' | xargs`
	filesInApplication question = `docker compose exec -T app find /app -type f ! -name '*ignore' -printf '%P\n' | LC_ALL=C sort | xargs`
)

const ownFiles = "Dockerfile compose.yml write-orders"

func commands(lines ...string) func(*year) {
	return func(y *year) { y.run(lines...) }
}

// pull gets an update under the same tag.
func (y *year) pull() {
	y.publish(y.tag)
	y.run(strings.Split(manual.Block(y.t, "update-image"), "\n")...)
}

func (y *year) changeTag() {
	y.tag = fmt.Sprint("18.", y.release+1)
	y.publish(y.tag)
	y.run("sed -i 's#/postgres:.*#/postgres:"+y.tag+"#' compose.yml", up)
}

// downWithVolumes deletes a database on a volume, and spares one in a host directory.
func (y *year) downWithVolumes() {
	if y.nodes > 1 { // the original then lacks the newest rows
		y.swapped.Sh("docker compose stop db1")
	}
	y.finishOrders(y.plain, y.swapped)
	y.run("docker compose down -v", up)
	if !y.directory {
		y.firstOrder = y.lastOrder + 1
	}
	y.placeOrders()
}

func (y *year) restartDB() {
	y.run(sqlDB+"-c 'select now()' >$JOURNAL/before", "docker compose restart db")
	y.ask(restartsPostgres, "t")
}

// killServer kills the container in which PostgreSQL accepts writes.
func (y *year) killServer() {
	y.plain.Sh("docker compose kill db")
	y.swapped.Sh("docker compose kill " + y.swapped.Primary("db"))
	if y.nodes > 1 {
		y.finishOrders(y.swapped)
	}
	y.run(up)
}

func (y *year) startByName() {
	y.run("docker compose stop", "docker start $(docker compose ps -aq db)")
	y.ask(servesAlone, "serves")
	y.run(up)
}

// useOwnFileAlone gives Compose a -f, with which it skips the override.
func (y *year) useOwnFileAlone() {
	y.run("docker compose -f compose.yml up -d db")
	y.ask(servesWithoutFile, "serves")
	y.run(up)
}

func (y *year) changeSetting() {
	y.workMem++
	y.run(fmt.Sprintf("sed -i 's/work_mem=.*/work_mem=%dMB/' compose.yml", y.workMem), up)
}

func (y *year) mistypeSetting() {
	y.run("sed -i s/work_mem/work_men/ compose.yml", up+" db")
	y.plain.Await("docker compose logs db", "work_men")
	y.swapped.Await("docker compose logs db", "work_men")
	y.run("sed -i s/work_men/work_mem/ compose.yml", up)
}

func (y *year) changePassword() {
	y.run(sqlDB+`-c "alter role shop password 'second'"`, "sed -i s/^PASSWORD=first/PASSWORD=second/ .env", up)
	const badConnection = 2
	y.runWithCode(badConnection, "docker compose exec -T -e PGPASSWORD=first app psql -wl")
}

// restoreDump follows the manual of many applications.
func (y *year) restoreDump() {
	y.finishOrders(y.plain, y.swapped)
	y.run(inDB+"pg_dumpall --clean --if-exists -U shop >$JOURNAL/dump.sql", sqlDB+"-c 'drop table orders'",
		"docker compose down -v", up+" --wait db", sqlDB+"-d postgres <$JOURNAL/dump.sql", up)
	y.placeOrders()
}

func (y *year) addToGit() {
	y.run("git init -q", "git add -A")
	y.ask(filesInGit, ownFiles)
}

func (y *year) buildApplication() {
	y.run(up + " --build app")
	y.ask(filesInApplication, ownFiles)
}

// renameDirectory keeps the project's name, which is in .env. Under a new name, it would lose its volumes as in downWithVolumes.
func (y *year) renameDirectory() {
	y.run("docker compose down")
	for _, p := range []*twin{y.plain, y.swapped} {
		if err := os.Rename(p.Dir, p.Dir+"-renamed"); err != nil {
			y.t.Fatal(err)
		}
		p.Dir += "-renamed"
	}
	y.run(up)
}
