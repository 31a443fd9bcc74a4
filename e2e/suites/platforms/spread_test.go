// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSpread follows docs/guides/spread.md, from a single server to three machines and back.
func TestSpread(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	p := startProject(t)
	p.during("the two commands", []string{first}, func() { p.run(first, p.block("spread")) })
	p.run(first, p.block("spread-status"), `redundant +yes`)
	p.run(second, "cat 'first start'/seed.sql; stat -c %a pgquorum-db", `^CREATE.*\n700\n$`)
	p.checkListeners()
	p.startApplication(second, third)
	p.cutPowerInTurn()
	p.checkGuard(second)
	p.updateByPull()
	p.replaceLostMachine()
	p.leave(first, first)
}

// TestSpreadRelease begins with three nodes of the last release, of which the first is no longer the primary. Later the second machine
// replaces the first, while that runs.
func TestSpreadRelease(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	released := harness.ReleasedImage(t, release.Last())
	p := startProject(t, released)
	p.run(first, `docker run --rm -v "$PWD:/out" `+released+" init --from compose.yml >/dev/null; docker compose --progress quiet up -d")
	p.await(first, "docker compose exec -T db pgquorum status --wait --timeout 30s")
	p.run(first, "docker compose exec -T db pgquorum switchover db3")

	p.during("the two commands", []string{first}, func() { p.run(first, p.block("spread"), "removed db2", "removed db3") })
	p.run(first, "docker ps -a --format '{{.Names}}' | sort", `^feeds-app-1\nfeeds-db-1\nfeeds-db-node-1\n$`)
	p.startApplication(second, third)
	p.cutPowerInTurn()

	p.sh(second, "[ "+p.primary(second)+" = db1 ] || "+nodeCommand+"switchover db1")
	replace := strings.Replace(p.block("spread-replace"), "10.0.0.1,10.0.0.2,10.0.0.4", "10.0.0.4,10.0.0.2,10.0.0.3", 1)
	p.during("replace the first machine", []string{second, third}, func() { p.run(second, replace, "db1: stopped the node on 10.0.0.1") })
	p.run(first, failingDeploy, "files here may be outdated", "before it changed any node")
	p.removeUser(first)
	p.startApplication(fourth)
	p.leave(second, fourth)
}

func TestSpreadWitness(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	p := startProject(t)
	p.during("the two commands", []string{first}, func() { p.run(first, p.block("spread-witness")) })
	p.run(third, "docker compose ps --services", `^db-node\n$`)
	p.startApplication(second)
	p.cutPowerInTurn()
	p.leave(first, first)
}

// checkListeners: beside ssh and the ports of the user's file, a machine listens only on its given address and on its loopback.
func (p *project) checkListeners() {
	p.t.Helper()
	p.run(second, `ss -Hltn | awk '{print $4}' | grep -Ev '^(10.0.0.2|127.0.0.1):|:(22|5432)$' || echo none`, `^none\n$`)
}

// checkGuard starts the user's file alone, on a machine that has never had the single server.
func (p *project) checkGuard(machine string) {
	p.t.Helper()
	p.run(machine, "if timeout 60 docker compose -f compose.yml run --rm -T --no-deps db; then exit 1; fi", "THIS DATABASE IS IN A PGQUORUM CLUSTER")
}

// updateByPull publishes two new images. The compose file names one by its tag, and then the other by its digest.
func (p *project) updateByPull() {
	p.t.Helper()
	local := fmt.Sprint("127.0.0.1:", harness.Reserve(p.t).Port)
	harness.StartRegistry(p.t, local, p.t.TempDir())
	registry, err := p.lab.Forward(p.ctx, local)
	p.must(err)
	image := registry + "/library/postgres:18"
	for _, update := range []struct{ name, reference, says string }{
		{"tag", image, `db2: pulled .*\ndb3: pulled `},
		{"digest", image + "@$(docker image inspect -f '{{index .RepoDigests 0}}' " + image + " | cut -d@ -f2)", `db2: pulling .*\ndb3: pulling `},
	} {
		p.sh(first, fmt.Sprintf(`printf 'FROM postgres:18\nRUN echo %s >/build' | docker build -q -t %s -; docker push -q %[2]s
			sed -i "s|image: .*postgres:18.*|image: %s|" compose.yml`, update.name, image, update.reference))
		primary := p.primary(first)
		p.during("update by "+update.name, p.machinesWithUsers(), func() {
			p.run(first, p.block("spread-update"), update.says, `(?s)(: started.*){2}`+primary+": started")
		})
		for _, machine := range p.machinesWithUsers() {
			p.run(machine, "for service in db db-node; do docker compose exec -T $service cat /build; done", `^(`+update.name+`\n){2}$`)
		}
	}
}

func (p *project) replaceLostMachine() {
	p.t.Helper()
	p.removeUser(third)
	p.must(p.lab.PowerCut(p.ctx, third))
	p.during("replace a lost machine", p.machinesWithUsers(), func() { p.run(first, p.block("spread-replace"), "db3: checking 10.0.0.4", "db3: started") })
	p.startApplication(fourth)
	p.checkRows(fourth)
}
