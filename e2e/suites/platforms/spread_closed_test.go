// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// sharedBackups is at first a directory of each machine, because each has its own /run.
const sharedBackups = "/run/backups"

// TestSpreadClosed spreads a swap of one node whose network is internal, and whose image has to be built. Nothing may open but the
// nodes' two ports.
func TestSpreadClosed(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	p := startHardenedProject(t)
	p.run(first, harness.OneNodeBehindGateway("db")+initLine+" --backup ./backups >/dev/null; docker compose --progress quiet up -d")
	p.await(first, asApp("INSERT INTO notes VALUES ('swapped') ON CONFLICT DO NOTHING"))
	p.run(first, "docker compose exec -T db pgquorum backup --wait")
	earlierBackup := p.oldestBaseBackup(first)

	p.run(first, "if "+initLine+" --hosts 10.0.0.1,10.0.0.2,10.0.0.3; then exit 1; fi", "other machines cannot reach", "nothing was written")
	p.sh(first, initHosts("10.0.0.1,10.0.0.2,10.0.0.3 --backup "+sharedBackups))
	p.shareBackups()
	const copyBackups = `docker run --rm -v "$PWD/backups/db:/from" -v ` + sharedBackups + ":/to --entrypoint cp postgres:18 -a -n /from/. /to"
	p.sh(first, copyBackups)
	p.run(first, deployLine)
	p.sh(first, copyBackups)
	for _, machine := range []string{first, second, third} {
		p.sh(machine, "docker compose up -d")
		p.run(machine, asApp("INSERT INTO notes VALUES ('"+machine+"')"))
	}
	p.checkClosed(first)
	p.checkClosed(second)
	if now := p.oldestBaseBackup(second); now != earlierBackup {
		t.Errorf("the oldest base backup was %s, and is %s", earlierBackup, now)
	}
	p.run(second, "docker compose exec -T db pgquorum dump --at latest -d feeds -t notes", `(?s)\nplain\n.*\n`+third+`\n`)
	p.run(first, "docker compose exec -T db pgquorum status", "is healthy")

	p.must(p.lab.PowerCut(p.ctx, first))
	p.await(second, asApp("INSERT INTO notes VALUES ('without the first') ON CONFLICT DO NOTHING"))
	p.run(third, psql("SELECT count(*) FROM notes"), `^6\n$`)
}

// TestSpreadIPv6 is first refused for what only the server and the machines know. In the end it goes back to a single server, and is
// spread again while the other machines still have their guards and copies.
func TestSpreadIPv6(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	p := startHardenedProject(t)
	for i, machine := range []string{first, second, third} {
		p.asRoot(machine, fmt.Sprintf("ip address add fd00::%d/64 dev eth0 nodad", i+1))
	}
	p.sh(first, initHosts("fd00::1,fd00::2,fd00::3 --backup "+sharedBackups))
	const editRules, unchanged = `docker compose exec -T db sh -c 'sed -i "%s" $PGDATA/pg_hba.conf'; `, "before it changed any node"
	p.run(first, fmt.Sprintf(editRules, "s/^host all all all .*/host all all samenet trust/")+failingDeploy, "without a password", ": samenet", unchanged)
	p.run(first, fmt.Sprintf(editRules, "s|samenet trust|fd00::/127 md5|")+failingDeploy, "no rule for clients from fd00::2, fd00::3,", unchanged)
	p.run(first, fmt.Sprintf(editRules, "s|fd00::/127|all|")+failingDeploy, sharedBackups+" of db1 is not the same on: db2 db3", unchanged)
	p.shareBackups()

	p.run(first, deployLine)
	p.run(second, publishedPorts, `^\[fd00::2]:7432\n\[fd00::2]:7433\n$`)
	p.run(second, "docker compose up -d; "+asApp("INSERT INTO notes VALUES ('to the first')"))
	p.run(second, nodeCommand+"switchover db3; "+asApp("INSERT INTO notes VALUES ('to the third')"))

	p.run(first, p.block("spread-leave"), `db2: .*old data is in /.*/feeds/data\n`)
	p.await(first, asApp("INSERT INTO notes VALUES ('alone') ON CONFLICT DO NOTHING"))
	p.run(first, initHosts("fd00::1,fd00::2,fd00::3")+deployLine)
	p.run(third, psql("SELECT count(*) FROM notes"), `^4\n$`)
}

// shareBackups makes sharedBackups the same directory on all machines.
func (p *project) shareBackups() {
	p.t.Helper()
	share := p.t.TempDir()
	for _, machine := range []string{first, second, third} {
		p.asRoot(machine, fmt.Sprintf("mkdir -p %[2]s; mount --bind %[1]s %[2]s; chmod 1777 %[2]s", share, sharedBackups))
	}
}

// TestSpreadFromInPlace: the first node refuses the data once, and the node in place is back. Then its cluster and its backups go on.
func TestSpreadFromInPlace(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	p := startHardenedProject(t)
	p.shareBackups()
	const inPlace = "docker compose exec -T db pgquorum status --wait --timeout 30s && grep IN_PLACE compose.override.yml"
	p.sh(first, "echo 'services: {db: {command: -p 5544 -c work_mem=9MB}}' >~/more.yml")
	p.run(first, initLine+" --backup "+sharedBackups+" >/dev/null; docker compose -f compose.yml -f compose.override.yml -f ~/more.yml up -d")
	p.await(first, inPlace)
	p.run(first, "docker compose exec -T db pgquorum backup --wait")
	earlierBackup := p.oldestBaseBackup(first)
	p.run(first, asApp("INSERT INTO notes VALUES ('in place')"))

	p.run(first, initHosts("10.0.0.1,10.0.0.2,10.0.0.3")+failingDeploy, "work_mem", "the single server runs again")
	p.await(first, inPlace)
	p.run(first, asApp("INSERT INTO notes VALUES ('refused')"))

	p.run(first, deployLine)
	p.sh(second, "docker compose up -d")
	p.run(second, nodeCommand+"switchover db2; "+asApp("INSERT INTO notes VALUES ('spread')"))
	p.run(second, nodeCommand+"dump --at latest -d feeds -t notes", `\nplain\nin place\nrefused\nspread\n`)
	p.run(second, nodeCommand+"backups | grep -c 'restorable from'", `^1\n$`)
	if now := p.oldestBaseBackup(second); now != earlierBackup {
		t.Errorf("the oldest base backup was %s, and is %s", earlierBackup, now)
	}
}

// startHardenedProject starts the single server on the first machine, with one row.
func startHardenedProject(t *testing.T) *project {
	official := harness.OfficialImage(t, "18")
	p := &project{site: startSiteWith(t, debianTesting(t), "com.docker.compose.service=", []string{official}, nil)}
	for _, machine := range []string{first, second, third} {
		p.sh(machine, "docker tag "+harness.Image()+" pgquorum:18; docker tag "+official+" postgres:18")
		p.asRoot(machine, "install -d -m 1777 "+sharedBackups)
	}
	compose, err := os.ReadFile("e2e/testdata/hardened/compose.yml")
	p.must(err)
	p.sh(first, "mkdir -p feeds/data; cd feeds; chmod 1777 data; echo hunter2 >password.txt; chmod 644 password.txt\n"+
		"cat >compose.yml <<'END'\n"+string(compose)+"END\ndocker compose up -d")
	p.await(first, asApp("CREATE TABLE notes (note text PRIMARY KEY); INSERT INTO notes VALUES ('plain')"))
	return p
}

func asApp(statement string) string {
	return `docker compose exec -T app psql -XAtqw -c "` + statement + `"`
}

// oldestBaseBackup names the oldest base backup that a machine's node sees, with its cluster's folder.
func (p *project) oldestBaseBackup(machine string) string {
	p.t.Helper()
	found := p.sh(machine, "docker compose exec -T db sh -c 'ls -d /pgquorum-backup/*/base/* | head -n 1'")
	if !strings.Contains(found, "/base/") || strings.Contains(found, "*") {
		p.t.Fatalf("there is no base backup: %s", found)
	}
	return found
}

// publishedPorts prints those that are not on the loopback address.
const publishedPorts = "docker ps --format '{{.Ports}}' | tr -s ', ' '\\n' | sed -n 's/->.*//p' | grep -v '^127.0.0.1:' | sort"

func (p *project) checkClosed(machine string) {
	p.t.Helper()
	own := p.lab.Address(machine)
	p.run(machine, publishedPorts, "^"+own+":7432\n"+own+":7433\n$")

	// The application has no way to any machine, although its gateway has.
	other := p.lab.Address(second)
	if machine == second {
		other = p.lab.Address(third)
	}
	probe := " pg_isready -U feeds -t 2 -p 7433 -h " + other + " || true"
	p.run(machine, "docker compose exec -T db"+probe, "accepting connections")
	p.run(machine, "docker compose exec -T app"+probe, "no response")

	// The rules trust 127.0.0.1, which is not the machine's.
	p.run(machine, psql("SELECT auth_method FROM pg_hba_file_rules WHERE address = '127.0.0.1' AND database = '{all}' AND user_name = '{all}'"), "trust")
	const onHost = "docker run --rm --network host --entrypoint psql postgres:18 -XAtw -U feeds -c 'SELECT 1' "
	p.run(machine, onHost+"-h "+own+" -p 7433 || true", "pg_hba.conf rejects connection")
	p.run(machine, onHost+"-h 127.0.0.1 -p 7433 || true", "Connection refused")
	p.run(machine, onHost+"-h "+own+" -p 5544 || true", "Connection refused")
}
