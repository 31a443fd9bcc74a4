// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const initLine = `docker run --rm -v "$PWD:/out" pgquorum:18 init --from compose.yml`

const fourHosts = " --hosts 10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.4"

func initHosts(arguments string) string { return initLine + " --hosts " + arguments + " >/dev/null\n" }

// TestSpreadInterrupted interrupts the first deploy at each of its steps, and an update. It also gives the nodes a bad variable, and adds
// and removes a machine.
func TestSpreadInterrupted(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	p := startProject(t)
	p.sh(first, initHosts("10.0.0.1,10.0.0.2,10.0.0.3"))
	server := p.containers(first, "db")
	p.interruptAt("The nodes publish")
	// The script goes on to the server once both other nodes wait. So one of them gets a connection that hangs.
	p.sh(first, `mkdir ~/bin; printf '%s\n' '#!/bin/sh' 'case "$*" in *10.0.0.3*stand_by*) exec sleep 600 ;; esac' 'exec /usr/bin/ssh "$@"' >~/bin/ssh
		chmod +x ~/bin/ssh`)
	p.interruptAt("db2: waits for db1")
	p.sh(first, "rm ~/bin/ssh; docker compose up -d")
	if p.containers(first, "db") != server {
		t.Fatal("the server was restarted before its turn")
	}
	p.refusedData()
	p.during("interrupted as the server stops", []string{first}, func() {
		p.interruptAt("stopping the server")
		p.sh(first, "flock ~/.deploy-feeds-db/lock true") // the machine finishes its step
	})
	p.during("the rest of the first deploy", []string{first}, func() { p.run(first, deployLine, "db3: started") })
	p.startApplication(second, third)

	p.during("an interrupted update", p.machinesWithUsers(), func() {
		p.sh(first, "echo TZ=Europe/Lisbon >>db.env")
		p.interruptAt("started pgquorum")
		p.run(first, deployLine, "up to date", "db1: started")
	})
	p.run(third, "docker compose exec -T db-node printenv TZ", "Lisbon")
	p.badVariable()

	p.refusedAddress()
	p.during("add a machine", p.machinesWithUsers(), func() { p.run(second, deployLine+fourHosts, "db4: started") })
	p.sh(second, nodeCommand+"status | grep '^primary *db4' || "+nodeCommand+"switchover db4") // the update may have chosen it already
	p.during("remove a machine", p.machinesWithUsers(), func() {
		p.run(second, deployLine+" --hosts 10.0.0.1,10.0.0.2,10.0.0.3", "removed db4", "stopped the node on 10.0.0.4")
	})
}

// interruptAt ends the script and its connections as soon as it has printed a text.
func (p *project) interruptAt(text string) {
	p.t.Helper()
	p.interrupt(first, deployLine, text)
}

func (p *project) interrupt(machine, command, text string) {
	p.t.Helper()
	p.run(machine, ": >~/log; PATH=~/bin:$PATH setsid "+command+" >>~/log 2>&1 &\n"+
		"until grep -q '"+text+"' ~/log; do kill -0 $! && ! grep -q 'deploy stopped' ~/log || { cat ~/log; exit 1; }; sleep 0.05; done\n"+
		"kill -TERM -$!; wait $! || echo code $?; cat ~/log", "code 130")
}

// refusedData: the server runs with an option that the compose file lacks, so the first node does not take its data.
func (p *project) refusedData() {
	p.t.Helper()
	p.sh(first, "echo 'services: {db: {command: -c work_mem=9MB}}' >~/more.yml; docker compose -f compose.yml -f ~/more.yml up -d --wait db")
	p.during("the first node refuses the data", []string{first}, func() { p.run(first, failingDeploy, "work_mem", "the single server runs again") })
}

// refusedAddress narrows the cluster's rules to the three machines and their Compose networks, so the fourth needs a rule of its own.
func (p *project) refusedAddress() {
	p.t.Helper()
	const narrow = `s|^host all all all \(.*\)|host all all 10.0.0.0/30 \1\nhost all all 172.16.0.0/12 \1|`
	p.sh(second, "[ "+p.primary(second)+" = db2 ] || "+nodeCommand+"switchover db2")
	p.sh(second, `docker compose exec -T db-node sh -c 'sed -i "`+narrow+`" $PGDATA/pg_hba.conf'; `+nodeCommand+"reload")
	p.await(first, `docker compose exec -T db-node psql -XAtw -U feeds -c 'SELECT address FROM pg_hba_file_rules' | grep -x 10.0.0.0`)
	p.run(second, "if "+deployLine+fourHosts+"; then exit 1; fi", "no rule for clients from 10.0.0.4,", "before it changed any node")
	p.sh(second, nodeCommand+"hba add host all all 10.0.0.4/32 scram-sha-256")
}

// badVariable first fails on another machine, and then on the one where deploy runs, whose stopped node comes first.
func (p *project) badVariable() {
	p.t.Helper()
	const typo = "PGQUORUM_TYPO=on"
	p.during("a bad variable", p.machinesWithUsers(), func() {
		p.run(first, "echo "+typo+" >>pgquorum-db/settings.env; "+failingDeploy, `db[23]: db-node did not come back`, "runs as before")
		p.run(first, "docker compose stop db-node; "+failingDeploy, `db1: db-node did not come back`, "db1: runs as before")
	})
	p.run(first, "grep "+typo+" pgquorum-db/settings.env; sed -i /TYPO/d pgquorum-db/settings.env")
	for _, machine := range []string{second, third} {
		p.run(machine, "! grep "+typo+" pgquorum-db/settings.env")
	}
}

// TestSpreadChecks: each check stops the script while the single server still runs.
func TestSpreadChecks(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	p := startProject(t)
	p.sh(first, initHosts("10.0.0.1,10.0.0.2,10.0.0.3"))
	server := p.containers(first, "db")
	refuses := func(says ...string) {
		t.Helper()
		p.run(first, failingDeploy, append(says, "before it changed any node")...)
	}

	p.run(first, "export DB_PASSWORD=other; "+failingDeploy, "If your shell sets some")

	p.sh(second, "docker run --rm -v feeds_feeds:/old --entrypoint install "+harness.Image()+" -D /dev/null /old/18/docker/global/pg_control")
	refuses("db2: feeds_feeds already has a database")
	p.sh(second, "docker volume rm feeds_feeds")

	p.sh(third, "mkdir feeds; echo DB_PASSWORD=mine >feeds/.env")
	refuses("db3: .*/feeds/.env was edited on the machine")
	p.sh(third, "rm -r ~/feeds")

	p.asRoot(second, "iptables -I DOCKER-USER -s 10.0.0.3 -p tcp --dport 7432 -j REJECT")
	refuses(`db3: dial tcp 10.0.0.2:7432`, "The nodes need these ports")
	p.asRoot(second, "iptables -D DOCKER-USER 1")

	for answer, says := range map[string]string{
		`*DockerRootDir*) echo /var/snap/docker/common/var-lib-docker`: "db3: Docker is installed as a snap",
		`*SecurityOptions*) echo '/home/admin/docker [name=rootless]'`: "db3: Docker runs rootless",
		`*Server.Arch*) echo s390x`:                                    "db3: the machine is s390x",
	} {
		restore := p.fakeDocker(third, answer)
		refuses(says)
		restore()
	}
	if p.containers(first, "db") != server {
		t.Fatal("the server was restarted")
	}
}

func (p *project) asRoot(machine, script string) {
	p.t.Helper()
	_, err := p.lab.Run(p.ctx, machine, "sh", "-ec", script)
	p.must(err)
}
