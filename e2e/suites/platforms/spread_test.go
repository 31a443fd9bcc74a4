// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"fmt"
	"strconv"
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
	image := p.startRegistry()
	p.updateNodes(image)
	p.replaceLostMachine()
	p.replacePrimaryMachine(image)
	p.leave(first, first)
}

// TestSpreadRelease begins with three nodes of 0.4.0, of which the first is no longer the primary. Later the second machine
// replaces the first, while that runs.
func TestSpreadRelease(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	released := harness.ReleasedImage(t, release.V040)
	p := startProject(t, released)
	p.run(first, `docker run --rm -v "$PWD:/out" `+released+" init --from compose.yml >/dev/null; docker compose --progress quiet up -d")
	p.await(first, "docker compose exec -T db pgquorum status --wait --timeout 30s")
	p.run(first, "docker compose exec -T db pgquorum switchover db3")

	p.during("the two commands", []string{first}, func() { p.run(first, p.block("spread"), "removed db2", "removed db3") })
	p.run(first, "docker ps -a --format '{{.Names}}' | sort", `^feeds-app-1\nfeeds-db-1\nfeeds-db-node-1\nfeeds-db-starter-1\n$`)
	p.startApplication(second, third)
	p.cutPowerInTurn()

	p.sh(second, "[ "+p.primary(second)+" = db1 ] || "+nodeCommand+"switchover db1")
	p.buildOurImage(second)
	replace := strings.Replace(p.block("spread-replace-init"), "10.0.0.1,10.0.0.2,10.0.0.4", "10.0.0.4,10.0.0.2,10.0.0.3", 1)
	p.during("replace the first machine", []string{second, third}, func() { p.run(second, replace, "db1: stopped the node on 10.0.0.1") })
	p.run(first, failingDeploy, "files here may be outdated", "before it changed any node")
	p.removeUser(first)
	p.startApplication(fourth)
	p.leave(second, fourth)
}

// TestSpreadWitness also gives each machine its addresses only after Docker has started.
func TestSpreadWitness(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	p := startProject(t)
	p.publishOnLateAddress()
	p.during("the two commands", []string{first}, func() { p.run(first, p.block("spread-witness")) })
	p.run(third, "docker compose ps --services | sort", `^db-node\ndb-starter\n$`)
	p.startApplication(second)
	p.cutPowerAndBoot(p.bootBeforeVPN)
	p.checkStopIsKept(second)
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

// startRegistry returns a name under which all machines can pull the database's image.
func (p *project) startRegistry() (image string) {
	p.t.Helper()
	local := fmt.Sprint("127.0.0.1:", harness.Reserve(p.t).Port)
	harness.StartRegistry(p.t, local, p.t.TempDir())
	registry, err := p.lab.Forward(p.ctx, local)
	p.must(err)
	return registry + "/library/postgres:18"
}

// publish pushes an image whose file /build has a word, and names it in the compose file.
func (p *project) publish(image, word, reference string) {
	p.t.Helper()
	p.sh(first, fmt.Sprintf(`printf 'FROM postgres:18\nRUN echo %s >/build' | docker build -q -t %s -; docker push -q %[2]s
		sed -i "s|image: .*postgres:18.*|image: %s|" compose.yml`, word, image, reference))
}

// keepsRunning returns a check that these services have not restarted on these machines.
func (p *project) keepsRunning(services string, machines ...string) (check func()) {
	before := map[string]string{}
	for _, machine := range machines {
		before[machine] = p.containers(machine, services)
	}
	return func() {
		p.t.Helper()
		for _, machine := range machines {
			if now := p.containers(machine, services); now != before[machine] {
				p.t.Errorf("on %s, the containers were\n%sand are\n%s", machine, before[machine], now)
			}
		}
	}
}

// movesPrimary returns a check of how often the primary has changed.
func (p *project) movesPrimary(times int) (check func()) {
	epoch := func() int {
		n, err := strconv.Atoi(strings.TrimSpace(p.sh(first, nodeCommand+`status --json | sed -n 's/^  "epoch": \(.*\),/\1/p'`)))
		p.must(err)
		return n
	}
	before := epoch()
	return func() {
		p.t.Helper()
		if changes := epoch() - before; changes != times {
			p.t.Errorf("the primary has changed %d times, want %d", changes, times)
		}
	}
}

// updateNodes brings a variable, an image and a pgquorum, for none of which a gateway restarts.
func (p *project) updateNodes(image string) {
	p.t.Helper()
	p.publish(image, "tag", image)
	p.sh(first, `echo PGQUORUM_DRAIN=2s >>pgquorum-db/settings.env; docker build -q -t pgquorum:18 - <<'END'
FROM pgquorum:18
RUN sed -i 's/-dev+[0-9a-f]\{7\}/-dev+0000000/' /usr/local/bin/pgquorum && printf newer >>/usr/local/bin/pgquorum
END`)
	primary := p.primary(first)
	checkGateways, checkPrimary := p.keepsRunning("db", first, second, third), p.movesPrimary(1)
	p.during("update the nodes", p.machinesWithUsers(), func() {
		p.run(first, p.block("spread-update"), `db2: pulled .*\ndb3: pulled `, `(?s)(: started.*){2}`+primary+": started", `(?s)(: db keeps its clients.*){3}`)
	})
	checkGateways()
	checkPrimary()
	for _, machine := range p.machinesWithUsers() {
		p.run(machine, "docker compose exec -T db-node sh -c 'cat /build; printenv PGQUORUM_DRAIN; tail -c 5 /usr/local/bin/pgquorum'", `^tag\n2s\nnewer$`)
	}
	if strings.Contains(p.sh(first, nodeCommand+"version"), "-dev") { // a release has no hash to change
		p.run(first, "docker compose exec -T db pgquorum status", `Gateways with another version of pgquorum`)
	}
	p.during("a gateway starts with its old program", []string{second}, func() { p.sh(second, "docker restart $(docker compose ps -q db)") })
}

// refusesHosts tries wrong lists while the third machine is lost. None leaves a trace.
func (p *project) refusesHosts(machine string) {
	p.t.Helper()
	files := p.sh(machine, describeFiles)
	for arguments, says := range map[string]string{
		"":                                    "(?s)db3: cannot log in.*deploy --hosts 10.0.0.1,10.0.0.2,NEW_ADDRESS",
		"--hosts 10.0.0.1,10.0.0.2,10.0.0.9":  "db3: cannot log in with 'ssh 10.0.0.9'",
		"--hosts 10.0.0.1,10.0.0.4,10.0.0.3":  "This machine has none of the addresses",
		"--hosts 10.0.0.1,10.0.0.2,10.0.0.2":  "twice",
		"--hosts 10.0.0.9,10.0.0.2,10.0.0.4":  "(?s)one at a time.*pgquorum-db/pgquorum-[0-9a-f]{8} init",
		"--hosts 10.0.0.1,10.0.0.2,10.0.0.11": "10.0.0.11 has the files of db1",
	} {
		p.run(machine, "if "+deployLine+" "+arguments+"; then exit 1; fi", says, "before it changed any node")
		if now := p.sh(machine, describeFiles); now != files {
			p.t.Fatalf("the files were\n%s\nand are\n%s", files, now)
		}
	}
}

// replaceLostMachine does so on a survivor that has never had our image, and is interrupted once. It restarts nothing on the others.
func (p *project) replaceLostMachine() {
	p.t.Helper()
	p.removeUser(third)
	p.must(p.lab.PowerCut(p.ctx, third))
	p.awaitUsers(first, second)
	defer p.keepsRunning("db db-node", first, second)()
	p.sh(second, "! docker image inspect pgquorum:18")
	p.asRoot(first, "ip address add 10.0.0.11/24 dev eth0")
	p.refusesHosts(second)
	replace := strings.TrimSpace(p.block("spread-replace"))
	p.during("replace a lost machine", p.machinesWithUsers(), func() {
		p.interrupt(second, replace, "db3: started")
		p.run(second, replace, "db3: checking 10.0.0.4", "db3: up to date")
	})
	p.sh(first, "grep 10.0.0.4 pgquorum-db/init.json")
	p.startApplication(fourth)
	p.checkRows(fourth)
	// No file of the others' containers has this address.
	p.during("the new machine takes over", p.machinesWithUsers(), func() { p.run(first, nodeCommand+"switchover db3") })
}

// replacePrimaryMachine also restarts the other nodes, for an image that is named by its digest, and the gateways.
func (p *project) replacePrimaryMachine(image string) {
	p.t.Helper()
	p.must(p.lab.Replace(third, p.lab.Address(third)))
	p.must(p.lab.Boot(p.ctx, third))
	p.publish(image, "digest", image+"@$(docker image inspect -f '{{index .RepoDigests 0}}' "+image+" | cut -d@ -f2)")
	p.removeUser(fourth)
	defer p.movesPrimary(1)()
	p.during("replace the primary's machine", p.machinesWithUsers(), func() {
		p.run(first, initHosts("10.0.0.1,10.0.0.2,10.0.0.3")+p.block("spread-gateways"),
			`db2: pulling .*\ndb3: pulling `, "moved the primary from db3 to db1", "db3: stopped the node on 10.0.0.4")
	})
	for _, machine := range []string{first, second, third} {
		p.run(machine, "for service in db db-node; do docker compose exec -T $service cat /build; done", `^(digest\n){2}$`)
	}
	p.run(second, "ls pgquorum-db/pgquorum-* | wc -l; "+nodeCommand+"status | grep -c 'another version' || true", `^1\n0\n$`)
}
