// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package features

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// layout is what runs in a project. Those of the plain project are named for their override files in testdata.
type layout string

const (
	single layout = "" // the plain server, with which both projects begin

	archived   layout = "archived.yml"
	replicated layout = "replicated.yml"
	upgraded   layout = "upgraded.yml"

	// Those of pgquorum are named for the options of init.
	oneNode    layout = "--nodes 1"
	backedUp   layout = "--backup ./backups"
	threeNodes layout = "--nodes 3"
)

const (
	inDB = "docker compose exec -T db "
	up   = "docker compose up -d --remove-orphans"
)

// project is a Compose project, with a client on its network that outlives all its containers.
type project struct {
	*harness.Project
	input   input
	layout  layout
	client  docker.Container
	volumes string    // Docker's directory of volumes
	began   time.Time // of the last measured job
}

// buildPlainTools builds what the plain way needs for data of this version.
func buildPlainTools(t *testing.T, major string) {
	name := "pgbackrest"
	if major != "18" {
		name = "pg-upgrade"
	}
	harness.BashIn(t, ".", nil, fmt.Sprintf("docker build -q -t pgq-%s --build-arg NEW=%s --build-arg OLD=%s - <e2e/bench/features/testdata/%[1]s.Dockerfile",
		name, harness.OfficialImage(t, "18"), harness.OfficialImage(t, major)))
}

// startProjects starts two plain servers with the same data.
func startProjects(t *testing.T, major string, in input) (ours, plain *project) {
	buildPlainTools(t, major)
	files := t.TempDir()
	in.writeFiles(t, files)
	ours, plain = newProject(t, major, in, files), newProject(t, major, in, files)
	plain.fill()
	if err := os.Remove(filepath.Join(files, "orders.tsv")); err != nil {
		t.Fatal(err)
	}
	ours.Sh("docker compose create; cp -a " + plain.dataVolume() + "/. " + ours.dataVolume())
	for _, p := range []*project{ours, plain} {
		p.Sh(up)
		p.awaitCommit()
	}
	return ours, plain
}

func newProject(t *testing.T, major string, in input, files string) *project {
	network := harness.NewNetwork(t)
	p := &project{Project: harness.NewProject(t, "e2e/bench/features/testdata", major), input: in}
	p.volumes = p.Sh("docker info -f '{{.DockerRootDir}}'") + "/volumes"
	p.Sh(fmt.Sprintf(`printf 'NETWORK=%s\nCPUS=%d\n' >>.env`, network, runtime.NumCPU()))
	if major == oldMajor {
		p.Sh("sed -i 's#data:/var/lib/postgresql#&/data#' compose.yml")
	}
	p.client = harness.StartContainer(t, docker.Options{Image: harness.OfficialImage(t, "18"), Args: []string{"infinity"},
		// Its own address as the name server makes the lookup of a stopped container fail at once.
		Flags: []string{"--network", network, "--dns", "127.0.0.1", "--init", "--entrypoint", "sleep", "--tmpfs", "/var/lib/postgresql", "-v", files + ":/files", "-w", "/files"},
		Env:   []string{"PGHOST=db", "PGUSER=postgres", "PGPASSWORD=password-of-bench", "PGSSLMODE=disable", "PGCONNECT_TIMEOUT=20"}})
	return p
}

func (p *project) dataVolume() string { return p.volumes + "/" + p.Name + "_data/_data" }

// fill loads the data without WAL, gives the server a certificate and a rule for standbys, and stops it.
func (p *project) fill() {
	id := p.Sh("docker compose run -d --use-aliases db -c wal_level=minimal -c max_wal_senders=0 -c fsync=off")
	p.inClient("until pg_isready -q; do sleep 0.1; done; sql -f fill.sql -c 'ALTER SYSTEM SET ssl = on'")
	p.Sh("docker exec -u postgres " + id + ` bash -ec 'cd $PGDATA; echo host replication all all scram-sha-256 >>pg_hba.conf
		openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=db -keyout server.key -out server.crt'`)
	p.Sh("docker stop -t 600 " + id + "; docker rm -v " + id)
}

// prelude begins each script in a container. Debian's own psql is a script in Perl, which takes longer than most statements.
const prelude = `PATH=/usr/lib/postgresql/$PG_MAJOR/bin:$PATH; sql() { psql -XAtq -U postgres -v ON_ERROR_STOP=1 "$@"; }` + "\n"

// exec runs a script in a container. It returns the output and the time that the script took, which is without Docker's.
func (p *project) exec(container, script string) (string, time.Duration) {
	p.T.Helper()
	res, err := docker.Command(harness.Deadline(p.T, 10*time.Minute), "exec", container, "bash", "-euo", "pipefail", "-c",
		prelude+"began=${EPOCHREALTIME/./}\n"+script+"\necho \" $((${EPOCHREALTIME/./} - began))us\"")
	if err != nil {
		p.T.Fatal(err)
	}
	out, last, _ := strings.CutLast(res.Stdout, " ")
	took, err := time.ParseDuration(strings.TrimSpace(last))
	if err != nil {
		p.T.Fatal(err)
	}
	return strings.TrimSpace(out), took
}

func (p *project) inClient(script string) string {
	p.T.Helper()
	out, _ := p.exec(p.client.ID, script)
	return out
}

func (p *project) container(service string) string { return p.Name + "-" + service + "-1" }

func (p *project) sql(text string) string {
	p.T.Helper()
	return p.inClient("sql <<'END'\n" + text + "\nEND")
}

func (p *project) expect(query string, want int) {
	p.T.Helper()
	if got := p.sql(query); got != fmt.Sprint(want) {
		p.T.Fatalf("%s gives %s, and not %d", query, got, want)
	}
}

func (p *project) awaitCommit() {
	p.T.Helper()
	p.inClient("until sql -c 'INSERT INTO beats DEFAULT VALUES' 2>/tmp/error; do ((SECONDS < 300)) || { cat /tmp/error; exit 1; }; sleep 0.02; done")
}

// awaitReady waits until the project serves, with all its standbys.
func (p *project) awaitReady() {
	p.T.Helper()
	switch p.layout {
	case oneNode, backedUp, threeNodes:
		p.Sh(inDB + "pgquorum status --wait")
	case replicated:
		p.awaitCommit()
		p.sql(`DO $$ BEGIN WHILE (SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum') < 2 LOOP
			PERFORM pg_sleep(0.01), pg_stat_clear_snapshot(); END LOOP; END $$`)
	default:
		p.awaitCommit()
	}
}

// describe writes the files of a layout, and starts nothing.
func (p *project) describe(l layout) {
	switch l {
	case single:
		p.Sh("rm compose.override.yml")
	case archived, replicated, upgraded:
		p.Sh("mkdir -p -m 777 backups; cp " + string(l) + " compose.override.yml")
	default:
		p.Sh(`docker run --rm -v "$PWD:/out" pgquorum:18 init --from compose.yml ` + string(l))
	}
	p.layout = l
}

// become changes the layout by way of the plain server, and waits for the work that follows a first start.
func (p *project) become(l layout) {
	if p.layout == l {
		return
	}
	if p.layout != single {
		p.leave()
		p.deleteLeftovers()
	}
	if l != single {
		p.describe(l)
		p.Sh(up)
		p.awaitReady()
		p.finishFirstStart()
	}
}

func (p *project) finishFirstStart() {
	switch p.layout {
	case archived:
		p.Sh(inDB + "pgbackrest stanza-create; " + inDB + "pgbackrest check")
	case oneNode:
		p.Sh(inDB + "pgquorum kit")
	case backedUp:
		p.Sh(inDB + "pgquorum kit; " + inDB + "pgquorum backup --wait")
	case threeNodes:
		p.Sh("for node in db1 db2 db3; do docker compose exec -T $node pgquorum kit; done")
	default:
	}
}

// leave goes back to the plain server.
func (p *project) leave() {
	switch p.layout {
	case oneNode, backedUp:
		p.Sh(inDB + "pgquorum leave")
	case threeNodes:
		p.Sh("docker compose exec -T db1 pgquorum leave")
	case archived: // a later standby would obey what a restore has set
		p.sql("ALTER SYSTEM RESET restore_command; ALTER SYSTEM RESET recovery_target_name;")
	default:
	}
	p.describe(single)
	p.Sh(up)
	p.awaitCommit()
}

func (p *project) deleteLeftovers() {
	p.Sh(fmt.Sprintf(`rm -rf pgquorum-db backups saved
		docker volume ls -qf label=com.docker.compose.project=%s | sed '/^%[1]s_data$/d' | xargs -r docker volume rm`, p.Name))
}

// awaitArchiving waits out the seconds after a start in which a node with backups makes sure that no other writes there.
// A stop or a base backup would wait for the rest of them.
func (p *project) awaitArchiving() {
	if p.layout == backedUp {
		p.exec(p.container("db"), "until [[ $(pgquorum status --json) = *archived_lsn* ]]; do sleep 0.3; done")
	}
}

// makeFirstNodePrimary undoes what restarts and switchovers have chosen.
func (p *project) makeFirstNodePrimary() {
	if p.layout == threeNodes && p.Primary("db") != "db1" {
		p.Sh(inDB + "pgquorum switchover db1")
		p.awaitReady()
	}
}
