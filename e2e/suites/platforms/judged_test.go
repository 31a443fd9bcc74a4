// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/application"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// judgedProject is a project with the application that retries nothing, in the place of Miniflux.
type judgedProject struct {
	*project
	app       *application.Application
	instances map[string]*application.Instance // by machine
	machineOf map[string]string                // by node
}

// startJudgedProject starts the single server and an instance on the first machine. The machines get further images.
func startJudgedProject(t *testing.T, images ...string) *judgedProject {
	official := harness.OfficialImage(t, "18")
	p := &judgedProject{
		project:   &project{site: startSiteWith(t, debianTesting(t), "com.docker.compose.service=", append(images, official), nil)},
		instances: map[string]*application.Instance{},
		machineOf: map[string]string{"db1": first, "db2": second, "db3": third},
	}
	compose, err := os.ReadFile("e2e/testdata/maintenance/compose.yml")
	p.must(err)
	for _, machine := range []string{first, second, third, fourth} {
		p.sh(machine, "docker tag "+harness.Image()+" pgquorum:18; docker tag "+official+" application")
	}
	p.sh(first, "docker tag "+official+" postgres:18; mkdir feeds; cd feeds; cat >compose.yml <<'END'\n"+string(compose)+"END\ndocker compose up -d")
	p.await(first, "docker compose exec -T db pg_isready -h localhost")
	p.app, err = application.Install(p.ctx, p.connection(first))
	p.must(err)
	t.Cleanup(p.app.Stop)
	p.startInstance(first)
	return p
}

// within returns the same project, but its failures are those of a subtest.
func (p *judgedProject) within(t *testing.T) *judgedProject {
	s, inner := *p.site, *p
	s.t = t
	inner.project = &project{site: &s}
	return &inner
}

// connection leads from a machine's container app to its service db.
func (p *judgedProject) connection(machine string) *pgx.ConnConfig {
	p.t.Helper()
	pid, err := strconv.Atoi(strings.TrimSpace(p.sh(machine, "docker inspect -f '{{.State.Pid}}' feeds-app-1")))
	p.must(err)
	config, err := pgx.ParseConfig("postgres://feeds:hunter2@db./feeds?sslmode=disable") // the dot keeps this box's search domains away
	p.must(err)
	network := p.lab.In(machine, pid)
	config.LookupFunc, config.DialFunc = network.Lookup, network.Dial
	return config
}

func (p *judgedProject) startInstance(machine string) {
	p.t.Helper()
	instance, err := p.app.Start(p.ctx, machine, p.connection(machine))
	p.must(err)
	p.instances[machine] = instance
}

// bringUp starts the project on a machine with data, and an instance once the cluster is redundant.
func (p *judgedProject) bringUp(machine string) {
	p.t.Helper()
	p.sh(machine, "docker compose up -d")
	p.await(machine, p.block("spread-status"))
	p.startInstance(machine)
}

// spread runs one of the manual's blocks. The application is stopped meanwhile, and then starts on these machines.
func (p *judgedProject) spread(block string, machines ...string) {
	p.t.Helper()
	p.app.Stop()
	p.run(first, p.block(block))
	for _, machine := range machines {
		p.bringUp(machine)
	}
	if verdict := p.verdict(); len(verdict.Faults) > 0 {
		p.t.Errorf("after the spread:\n%s", verdict)
	}
}

// redundantStatus waits until the cluster is redundant, as a machine sees it.
func (p *judgedProject) redundantStatus(machine string) (status stack.Status) {
	p.t.Helper()
	p.await(machine, nodeCommand+"status --wait --timeout 30s")
	p.must(json.Unmarshal([]byte(p.sh(machine, nodeCommand+"status --json")), &status))
	return status
}

func (p *judgedProject) awaitWork() {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, harness.HangTimeout)
	defer cancel()
	p.must(p.app.AwaitWork(ctx))
}

// verdict judges all that has happened since the last one.
func (p *judgedProject) verdict() application.Verdict {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, harness.HangTimeout)
	defer cancel()
	verdict, err := p.app.Verdict(ctx)
	p.must(err)
	return verdict
}

// proveJudge causes each kind of fault on the single server. The judge must find it, and no other.
func (p *judgedProject) proveJudge() {
	p.t.Helper()
	rival, err := p.app.Start(p.ctx, first, p.connection(first))
	p.must(err)
	defer rival.Stop()
	expect := func(cause string, want ...application.Kind) {
		p.t.Helper()
		verdict := p.verdict()
		if !slices.Equal(slices.Sorted(maps.Keys(verdict.Faults)), slices.Sorted(slices.Values(want))) {
			p.t.Fatalf("after %s, the judge should find %q, but finds:\n%s", cause, want, verdict)
		}
	}
	expect("nothing")

	p.sh(first, psql("DELETE FROM sales; DELETE FROM cache; DELETE FROM events"))
	expect("deletions", application.LostRow, application.LostUnloggedRow, application.LostAsyncRow)

	p.sh(first, psql("ALTER TABLE orders DISABLE TRIGGER announce"))
	p.awaitWork()
	p.sh(first, psql("ALTER TABLE orders ENABLE TRIGGER announce"))
	expect("orders without a notification", application.MissedNotification)

	p.sh(first, psql("ALTER TABLE reports ADD CONSTRAINT unlocks CHECK (pg_advisory_unlock_all()::text = '') NOT VALID"))
	p.awaitWork() // the leader loses its lock, and does not know it
	p.awaitWork() // the other instance gets it
	p.awaitWork() // both work
	p.sh(first, psql("ALTER TABLE reports DROP CONSTRAINT unlocks")+"\n"+
		psql("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE query LIKE 'INSERT INTO reports%'"))
	expect("a lock that is released behind the leader's back", application.SecondLeader, application.Error)
}

// restartPlainServer returns the verdict with the median pause of three restarts. Each must give errors, and lose nothing.
func (p *judgedProject) restartPlainServer() application.Verdict {
	p.t.Helper()
	var verdicts []application.Verdict
	for range 3 {
		p.sh(first, "docker compose restart db")
		verdict := p.verdict()
		others := maps.Clone(verdict.Faults)
		delete(others, application.Error)
		delete(others, application.MissedNotification) // an order may be faster than the new LISTEN
		if len(verdict.Faults[application.Error]) == 0 || len(others) > 0 {
			p.t.Fatalf("a restart of the plain server should give errors and lose nothing, but the judge finds:\n%s", verdict)
		}
		verdicts = append(verdicts, verdict)
	}
	slices.SortFunc(verdicts, func(a, b application.Verdict) int {
		return cmp.Compare(a.Pauses[application.Order], b.Pauses[application.Order])
	})
	return verdicts[1]
}

// showLogs prints what the gateways and nodes have logged since a moment. A container that was replaced has taken its log with it.
func (p *judgedProject) showLogs(since time.Time) {
	for _, machine := range slices.Sorted(maps.Values(p.machineOf)) {
		output, err := p.try(p.ctx, machine, "docker compose logs --no-color --since "+since.Format(time.RFC3339))
		p.t.Logf("==== %s (%v)\n%s", machine, err, output)
	}
}
