// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// patientDeploy would outlast the test, if it waited for a node that has refused its configuration.
const patientDeploy = deployLine + " --timeout 100000"

// setCommand gives the database's service a command, in the place of an earlier one.
func setCommand(command string) string {
	return `sed -i -e '/^    command:/d' -e 's|^    env_file: db.env|&\n    command: ` + command + `|' compose.yml` + "\n"
}

// TestSpreadKeepsTheApplication: each machine has another release of the application. No deploy minds that, or changes it.
func TestSpreadKeepsTheApplication(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	p := startProject(t)
	p.run(first, initHosts("10.0.0.1,10.0.0.2,10.0.0.3")+deployLine)
	releases := map[string]string{first: "3", second: "2", third: "1"}
	for machine, release := range releases {
		p.sh(machine, `sed -i 's|^      CREATE_ADMIN: 1|&\n      RELEASE: ${RELEASE}\n      SINCE_`+release+`: "yes"|' compose.yml
			printf 'RELEASE=%s\nPUBLIC_ADDRESS=%s\n' `+release+" "+p.lab.Address(machine)+` >>.env
			echo '-- `+release+`' >>'first start'/seed.sql; docker compose up -d`)
	}
	p.addUser(second)

	p.during("refused settings", p.machinesWithUsers(), func() {
		p.takenBack(setCommand("-c work_men=9MB"), `unrecognized configuration parameter "work_men"`)
		p.takenBack(`echo 'work_men = 9MB' >tuning.conf; sed -i 's|^      - feeds:.*|&\n      - ./tuning.conf:/etc/tuning.conf:ro|' compose.yml`+"\n"+
			setCommand("-c config_file=/etc/tuning.conf"), "work_men")
		p.sh(first, "sed -i /tuning.conf/d compose.yml")
		p.releaseDuringATrial()
		releases[second] = "4"
		p.mistakeFromGit()
	})

	applications := map[string]string{}
	for machine := range releases {
		applications[machine] = p.containers(machine, "app")
	}
	p.during("a setting from .env", p.machinesWithUsers(), func() {
		p.run(first, "echo WORK_MEM=9MB >>.env\n"+setCommand("-c work_mem=${WORK_MEM}")+deployLine)
	})
	for machine, release := range releases {
		database := p.containers(machine, "db db-node")
		p.run(machine, "docker compose --progress quiet up -d; docker compose exec -T db-node psql -XAtw -U feeds -c 'SHOW work_mem'\n"+
			"docker compose exec -T app printenv RELEASE; grep PUBLIC .env", `^9MB\n`+release+`\nPUBLIC_ADDRESS=`+p.lab.Address(machine)+`\n$`)
		if p.containers(machine, "app") != applications[machine] || p.containers(machine, "db db-node") != database {
			t.Errorf("a plain up -d on %s has restarted something", machine)
		}
	}
	p.run(second, deployLine, `(db.: up to date\n){3}`)
	p.sh(third, "sed -i s/9MB/7MB/ .env")
	p.run(first, failingDeploy, "db3: .*/feeds/.env was edited on the machine, in WORK_MEM,", "before it changed any node")
}

// describeFiles changes with the text or mode of any file of the project.
const describeFiles = `find . -type f -exec cksum {} + -exec stat -c '%a %n' {} + | sort`

// takenBack deploys a mistake, which reaches only the second machine. That must be as it was afterwards.
func (p *project) takenBack(mistake, says string) {
	p.t.Helper()
	files, failed := p.sh(second, describeFiles), p.containers(second, "db-node")
	p.run(first, mistake+"if "+patientDeploy+"; then exit 1; fi", says, "db2: runs as before")
	node := p.containers(second, "db-node")
	if node == failed {
		p.t.Fatal("the mistake has not reached the node")
	}
	if now := p.sh(second, describeFiles); now != files {
		p.t.Errorf("the files were\n%s\nand are\n%s", files, now)
	}
	p.sh(second, "docker compose up -d")
	if p.containers(second, "db-node") != node {
		p.t.Error("the node has not run what the files say")
	}
}

// releaseDuringATrial also ends the script's connection, so the machine goes back by itself.
func (p *project) releaseDuringATrial() {
	p.t.Helper()
	p.run(first, setCommand("-c work_men=9MB")+"setsid "+patientDeploy+" >~/log 2>&1 &\n"+
		`ssh 10.0.0.2 'cd feeds; until grep -q work_men compose.yml; do sleep 0.05; done
			sed -i s/RELEASE=2/RELEASE=4/ .env; sed -i s/SINCE_2/SINCE_4/ compose.yml; grep -q work_men compose.yml'`+"\n"+
		"kill -TERM -$!; wait $! || echo code $?", "code 130")
	p.run(second, "flock ~/.deploy-feeds-db/lock true; grep -ho -e work_men -e 'SINCE_.' -e 'RELEASE=.' compose.yml .env; docker compose --progress quiet up -d",
		`^SINCE_4\nRELEASE=4\n$`)
	p.primary(second)
}

// mistakeFromGit: the files that deploy finds have the mistake already, so only the last deploy's configuration helps.
func (p *project) mistakeFromGit() {
	p.t.Helper()
	p.sh(second, setCommand("-c work_men=9MB"))
	p.run(first, "if "+patientDeploy+"; then exit 1; fi", "db2: runs as before")
	p.run(second, "grep work_men compose.yml; sed -i /work_men/d compose.yml")
}
