// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"context"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/manual"
)

// The machines of a project, at 10.0.0.1 to 10.0.0.4.
const (
	first, second, third = "pg1", "pg2", "pg3"
	fourth               = stack.Application
)

// project is Miniflux with its database, in the directory feeds of the user admin. It begins on the first machine.
type project struct {
	*site
	users map[string]*feedsUser // by machine; each of those has the application
	gone  []*feedsUser          // of machines that no longer have it
}

// startProject starts the single server and the application. The machines get further images.
func startProject(t *testing.T, images ...string) *project { return startProjectOn(t, "18", images...) }

func startProjectOn(t *testing.T, major string, images ...string) *project {
	official := harness.OfficialImage(t, major)
	images = append(images, official, harness.MinifluxImage(t))
	p := &project{site: startSiteWith(t, debianTesting(t), "com.docker.compose.service=", images, nil), users: map[string]*feedsUser{}}
	t.Cleanup(func() {
		for _, u := range p.users {
			u.stop()
		}
	})
	compose, err := os.ReadFile("e2e/testdata/feeds/compose.yml")
	p.must(err)
	if major != "18" {
		compose = []byte(strings.NewReplacer("postgres:18", "postgres:"+major, "/var/lib/postgresql", "/var/lib/postgresql/data").Replace(string(compose)))
	}
	p.buildOurImage(first)
	// The other machines have the layers of the database's image, which spares the test a transfer, but not its name.
	p.sh(first, "docker tag "+official+" postgres:"+major+"; mkdir -p feeds/'first start'; cd feeds\n"+
		"echo DB_PASSWORD=hunter2 >.env; echo POSTGRES_USER=feeds >db.env; echo 'CREATE TABLE seed ()' >'first start'/seed.sql\n"+
		"cat >compose.yml <<'END'\n"+string(compose)+"END\ndocker compose up -d")
	p.await(first, psql("INSERT INTO api_keys (user_id, token, description) SELECT id, '"+feedsKey+"', 'test' FROM users RETURNING token")+" | grep key")
	p.addUser(first)
	return p
}

// buildOurImage stands for the README's first step, which a user takes on one machine. The others do not know the image's name.
func (p *project) buildOurImage(machine string) {
	p.t.Helper()
	p.sh(machine, "docker tag "+harness.Image()+" pgquorum:18")
}

func psql(statement string) string {
	return `docker compose exec -T db psql -XAtqw -U feeds -c "` + statement + `"`
}

// try runs a script as admin, in the project's directory if the machine has it. It returns both outputs.
func (p *project) try(ctx context.Context, machine, script string) (string, error) {
	res, err := p.lab.Run(ctx, machine, "ssh", p.lab.Address(machine), "exec 2>&1; set -e; [ ! -d feeds ] || cd feeds\n"+script)
	if err != nil {
		return res.Stdout, fmt.Errorf("on %s: %w\n%s", machine, err, res.Stdout)
	}
	return res.Stdout, nil
}

func (p *project) sh(machine, script string) string {
	p.t.Helper()
	output, err := p.try(p.ctx, machine, script)
	p.must(err)
	return output
}

// await repeats a script until it succeeds.
func (p *project) await(machine, script string) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, harness.HangTimeout)
	defer cancel()
	p.must(docker.Wait(ctx, script, func(ctx context.Context) error {
		_, err := p.try(ctx, machine, script)
		return err
	}))
}

// run is sh for what a user would type, and checks the output against patterns.
func (p *project) run(machine, script string, patterns ...string) {
	p.t.Helper()
	began := time.Now()
	output := p.sh(machine, script)
	p.t.Logf("%s$ %s\n%s(%s)", machine, script, output, time.Since(began).Round(time.Second))
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(output) {
			p.t.Errorf("the output lacks %s", pattern)
		}
	}
}

func (p *project) block(id string) string { return manual.Block(p.t, id) }

const (
	deployLine    = "pgquorum-db/deploy"
	failingDeploy = "if " + deployLine + "; then exit 1; fi"
	nodeCommand   = "docker compose exec -T db-node pgquorum "
)

func (p *project) addUser(machine string) {
	p.t.Helper()
	p.users[machine] = startFeedsUser(p.ctx, p.lab, machine)
	p.awaitUsers(machine)
}

func (p *project) removeUser(machine string) {
	p.users[machine].stop()
	p.gone = append(p.gone, p.users[machine])
	delete(p.users, machine)
}

// startApplication starts it on further machines. Compose does that only where the service's own health check passes.
func (p *project) startApplication(machines ...string) {
	p.t.Helper()
	for _, machine := range machines {
		p.run(machine, "docker compose ps --services | sort", `^db\ndb-node\ndb-starter\n$`)
		before := p.containers(machine, "db db-node")
		p.sh(machine, "docker compose up -d")
		if p.containers(machine, "db db-node") != before {
			p.t.Errorf("a plain up -d on %s has restarted the database", machine)
		}
		p.addUser(machine)
	}
}

// containers changes with each start of one of these services.
func (p *project) containers(machine, services string) string {
	return p.sh(machine, "docker inspect -f '{{.Name}} {{.State.StartedAt}}' $(docker compose ps -q "+services+") | sort")
}

// awaitUsers waits until the application takes a new request on each of these machines.
func (p *project) awaitUsers(machines ...string) {
	p.t.Helper()
	now := time.Now()
	ctx, cancel := context.WithTimeout(p.ctx, harness.HangTimeout)
	defer cancel()
	for _, machine := range machines {
		p.must(docker.Wait(ctx, "the application on "+machine, func(context.Context) error { return p.users[machine].checkWorksSince(now) }))
	}
}

func (p *project) machinesWithUsers() []string { return slices.Sorted(maps.Keys(p.users)) }

// during reports the application's longest pause in an event, on these machines. Afterwards each must have every acknowledged row.
func (p *project) during(name string, machines []string, event func()) {
	p.t.Helper()
	p.awaitUsers(machines...)
	began := time.Now()
	event()
	p.awaitUsers(machines...)
	var longest time.Duration
	for _, machine := range machines {
		longest = max(longest, p.users[machine].longestPause(began))
	}
	harness.ReportTime(p.t, "pause/"+strings.ReplaceAll(name, " ", "-"), longest)
	p.t.Logf("PAUSE %s: %s", name, longest.Round(10*time.Millisecond))
	for _, machine := range machines {
		p.checkRows(machine)
	}
}

// checkRows takes a dump as a nightly job would, and looks for each category that any machine has acknowledged.
func (p *project) checkRows(machine string) {
	p.t.Helper()
	var titles []string
	for _, u := range slices.AppendSeq(slices.Clone(p.gone), maps.Values(p.users)) {
		titles = append(titles, u.titles()...)
	}
	stored := map[string]bool{}
	for word := range strings.FieldsSeq(p.sh(machine, "docker compose exec -T db pg_dumpall -w -U feeds")) {
		stored[word] = true
	}
	total := len(titles)
	lost := slices.DeleteFunc(titles, func(title string) bool { return stored[title] })
	if len(lost) > 0 {
		p.t.Fatalf("the dump on %s lacks %d of %d acknowledged rows, such as %s", machine, len(lost), total, lost[0])
	}
}

// primary waits until the cluster is redundant, as one machine sees it.
func (p *project) primary(machine string) string {
	p.t.Helper()
	p.await(machine, nodeCommand+"status --wait --timeout 30s")
	return strings.TrimSpace(p.sh(machine, nodeCommand+`status --json | sed -n 's/^  "primary": "\(.*\)".*/\1/p'`))
}

// cutPowerInTurn takes the three machines, whose nodes are db1 to db3, one after the other.
func (p *project) cutPowerInTurn() {
	p.t.Helper()
	p.cutPowerAndBoot(func(machine string) { p.must(p.lab.Boot(p.ctx, machine)) })
}

func (p *project) cutPowerAndBoot(boot func(machine string)) {
	p.t.Helper()
	for i, machine := range []string{first, second, third} {
		role := "no primary"
		if p.primary(machine) == fmt.Sprint("db", i+1) {
			role = "the primary"
		}
		others := slices.DeleteFunc(p.machinesWithUsers(), func(m string) bool { return m == machine })
		p.during(fmt.Sprintf("power cut of machine %d with %s", i+1, role), others, func() { p.must(p.lab.PowerCut(p.ctx, machine)) })
		boot(machine)
		p.primary(machine)
		p.awaitUsers(p.machinesWithUsers()...)
	}
	for _, machine := range p.machinesWithUsers() {
		p.await(machine, "docker compose ps db | grep -F '(healthy)'")
		p.checkRows(machine)
	}
}

// leave runs deploy on one machine, and expects the single server on another, or the same.
func (p *project) leave(from, server string) {
	p.t.Helper()
	p.during("leave", []string{server}, func() {
		p.run(from, p.block("spread-leave"), "runs the single server", `old data is in feeds_feeds\n`)
	})
	p.run(server, "docker compose exec -T db test ! -e /usr/local/bin/pgquorum; ls; docker compose ps -a --services | sort", `\napp\ndb\n$`)
	p.run(server, "docker ps -aq -f name=db-starter", `^$`)
	for _, machine := range p.machinesWithUsers() {
		if machine != server {
			p.run(machine, "docker compose ps -a --services", `^app\n$`)
		}
	}
}
