// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// weakProject publishes its database only on 5544, and has a password that suits one that publishes none.
const weakProject = `services:
  db:
    image: postgres:18
    environment: {POSTGRES_USER: feeds, POSTGRES_PASSWORD: weak}
    volumes: ['data:/var/lib/postgresql']
    ports: ['5544:5432']
    restart: unless-stopped
  app:
    image: postgres:18
    init: true
    entrypoint: [sleep, infinity]
    environment: {PGHOST: db, PGUSER: feeds, PGPASSWORD: weak, PGSSLMODE: disable}
volumes: {data: {}}
`

const (
	rejected = `pg_hba.conf rejects connection`
	// howSeen prints the address at which Postgres sees a client, and whether it has TLS.
	howSeen = "SELECT host(inet_client_addr()), ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
	// tunnelsPID prints the process of a node that serves the tunnels.
	tunnelsPID = `grep -lz "^tunnels$" /proc/[0-9]*/cmdline | cut -d/ -f3`
)

// asStranger reads the table from a container that is not of the project. It has the password.
func asStranger(network, host, port string) string {
	return "docker run --rm --network " + network + " -e PGPASSWORD=weak --entrypoint psql postgres:18 -XAtw -U feeds -c 'TABLE notes' -h " + host + " -p " + port + " || true"
}

// asAppWith is asApp with further connection options. The statement may fail.
func asAppWith(options, statement string) string {
	return asApp(statement) + " '" + options + "' || true"
}

// TestSpreadPerimeter updates a spread of release 0.4.0, which is open to the whole network (PROTOCOL 12.1.e, 16.43).
func TestSpreadPerimeter(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	p, released := startWeakProject(t)
	p.run(first, strings.Replace(p.block("spread"), "pgquorum:18", released, 1))
	p.run(fourth, asStranger("host", "10.0.0.1", "7433"), `^private\n$`)
	p.sh(second, "docker compose up -d")

	p.startOldGateway(third, "bridge", released)
	p.run(first, p.block("spread-update"))
	p.run(third, "docker compose ps --services", "db-starter")
	p.makePrimary("db1")
	const throughOld = "docker exec -e PGPASSWORD=weak old psql -XAtw -U feeds -h $(docker exec old hostname -i) -c \"" + howSeen + `"`
	p.run(third, throughOld, `^10.0.0.3\|t\n$`)
	p.sh(first, "docker compose logs db-node | grep 'a gateway is too old for tunnels.*10.0.0.3'")
	p.run(second, asStranger("bridge", "10.0.0.1", "7433"), rejected)
	p.sh(third, "docker rm -f old")
	p.await(third, "{ "+asStranger("bridge", "10.0.0.1", "7433")+"; } 2>&1 | grep '"+rejected+"'")

	p.checkStrangers()
	p.checkTunnels()
	p.checkBusyTunnels()
	p.checkRulesOfMachines()

	p.sh(first, "echo PGQUORUM_ADMIT=10.0.0.4 >>pgquorum-db/settings.env; "+deployLine)
	p.makePrimary("db1")
	p.run(fourth, asStranger("host", "10.0.0.1", "7433"), `^private\n$`)
	p.run(second, asStranger("bridge", "10.0.0.1", "7433"), rejected)

	p.makePrimary("db3")
	p.sh(second, asApp("INSERT INTO notes VALUES ('before')"))
	p.must(p.lab.PowerCut(p.ctx, third))
	for _, machine := range []string{first, second} {
		p.await(machine, asApp("UPDATE notes SET note = note RETURNING note")+" | grep before")
	}
}

// TestSpreadOfReleaseUpdates: a project that 0.4.0 has spread is updated by the manual's step. It keeps every row, and the
// backups that 0.4.0 has made restore.
func TestSpreadOfReleaseUpdates(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	p, released := startWeakProject(t)
	p.shareBackups()
	p.run(first, strings.NewReplacer("pgquorum:18", released, "--hosts", "--backup "+sharedBackups+" --hosts").Replace(p.block("spread")))
	p.run(first, nodeCommand+"backup --wait; "+asApp("INSERT INTO notes VALUES ('in the WAL')"))
	then := strings.TrimSpace(p.sh(first, asApp("SELECT now()")))
	p.run(first, asApp("INSERT INTO notes VALUES ('before the update')"))
	const versions = "for service in db db-node; do docker compose exec -T $service pgquorum version; done | sort -u"
	p.run(second, versions, "^pgquorum "+release.V040.Commit+`\n$`)

	p.run(first, p.block("spread-update"))
	current := p.sh(first, "docker run --rm pgquorum:18 version")
	for _, machine := range []string{first, second, third} {
		p.run(machine, versions, "^"+regexp.QuoteMeta(strings.TrimSpace(current))+`\n$`)
	}
	p.run(first, asApp("INSERT INTO notes VALUES ('updated'); SELECT count(*) FROM notes"), `^4\n$`)
	p.run(second, nodeCommand+"dump --at '"+then+"' -d feeds -t notes", `;\nprivate\nin the WAL\n\\\.`)
	p.run(second, nodeCommand+"dump --at latest -d feeds -t notes", `;\nprivate\nin the WAL\nbefore the update\nupdated\n\\\.`)
}

// startWeakProject starts the single server on the first machine, with one row. All machines also get the image of 0.4.0.
func startWeakProject(t *testing.T) (p *project, released string) {
	official, released := harness.OfficialImage(t, "18"), harness.ReleasedImage(t, release.V040)
	p = &project{site: startSiteWith(t, debianTesting(t), "com.docker.compose.service=", []string{official, released}, nil)}
	for _, machine := range []string{first, second, third, fourth} {
		p.sh(machine, "docker tag "+harness.Image()+" pgquorum:18; docker tag "+official+" postgres:18")
	}
	p.sh(first, "mkdir feeds; cd feeds; cat >compose.yml <<'END'\n"+weakProject+"END\ndocker compose up -d")
	p.await(first, asApp("CREATE TABLE notes AS SELECT 'private' note"))
	return p, released
}

// startOldGateway starts the container old, which deploy does not know.
func (p *project) startOldGateway(machine, network, image string) {
	p.t.Helper()
	p.sh(machine, `docker run -d --name old -v "$PWD/pgquorum-db/pgquorum_gateway_key:/key:ro" -e PGQUORUM_GATEWAY_KEY_FILE=/key -e PGQUORUM_PEERS=db1,db2,db3 `+
		"--add-host db1:10.0.0.1 --add-host db2:10.0.0.2 --add-host db3:10.0.0.3 --tmpfs /var/lib/postgresql --network "+network+" "+image+" pgquorum gateway")
}

func (p *project) makePrimary(node string) {
	p.t.Helper()
	p.sh(first, "[ "+p.primary(first)+" = "+node+" ] || "+nodeCommand+"switchover "+node)
	p.primary(first)
}

// checkStrangers tries the primary and a standby, from a host and from other projects' containers on the members' machines.
func (p *project) checkStrangers() {
	p.t.Helper()
	for _, node := range []string{"10.0.0.1", "10.0.0.2"} {
		p.run(fourth, asStranger("host", node, "7433"), rejected)
		p.run(first, asStranger("bridge", node, "7433"), rejected)
		p.run(first, asStranger("host", node, "7433"), rejected)
		p.run(fourth, asStranger("host", node, "5544"), `^private\n$`)
	}
}

// checkTunnels uses the primary on the first machine from the second.
func (p *project) checkTunnels() {
	p.t.Helper()
	for _, port := range []string{"5432", "5434"} {
		p.run(second, asAppWith("port="+port, howSeen), `^127.74.0.2\|f\n$`)
		p.run(second, asAppWith("sslmode=require port="+port, howSeen), `^127.74.0.2\|t\n$`)
		p.run(second, asAppWith("password=wrong port="+port, howSeen), "password authentication failed") // 127.0.0.1 is trusted
		p.run(second, asAppWith("sslmode=require user=pgquorum dbname=postgres port="+port, howSeen), rejected+"|closed|SSL SYSCALL|unexpected eof")
		p.run(second, "docker compose exec -T app timeout -s INT 5 psql -p "+port+" -c 'SELECT pg_sleep(100)' || true", "canceling statement due to user request")
	}
	p.run(first, asApp(howSeen), `^172\.`)
	p.run(second, `docker compose exec -T -e PGPASSWORD=weak db-node pgquorum psql -XAtw -c "`+howSeen+`"`, `^127.74.0.2\|t\n$`)

	// A session outlasts the process that serves its tunnel, which is not PID 1.
	p.sh(second, `docker compose exec -d app sh -c "{ echo 'SELECT 1;'; until [ -e /tmp/go ]; do sleep 1; done; echo 'TABLE notes;'; } | PGAPPNAME=waits psql -XAt >/tmp/said 2>&1"`)
	const waiting = "SELECT pid FROM pg_stat_activity WHERE application_name = 'waits' AND query = 'SELECT 1;'"
	p.await(first, asApp(waiting)+" | grep .")
	p.run(first, nodeCommand+"client $("+asApp(waiting)+")", `serves 172\..* through the gateway at 10.0.0.2\n`)
	p.sh(first, "docker compose exec -T db-node sh -ec 'kill -KILL $("+tunnelsPID+")'")
	p.await(first, "[ -z \"$("+asApp(waiting)+")\" ]")
	p.await(second, "docker compose exec -T app sh -c 'touch /tmp/go; cat /tmp/said; grep -q private /tmp/said'")
}

// checkBusyTunnels: clients that read as fast as they can cost the primary no lease, because PID 1 has none of their connections.
func (p *project) checkBusyTunnels() {
	p.t.Helper()
	const (
		clients = 48
		onNode  = "docker compose exec -T --privileged db-node sh -ec "
		sent    = onNode + `'cat /sys/class/net/eth0/statistics/tx_bytes'`
		busy    = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgbench' AND client_addr = '127.74.0.2'"
		leases  = nodeCommand + `status --json | grep '^  "epoch"'; docker compose logs db-node | grep -c 'postgres is suspended\|lease lost' || true`
	)
	before, sentBefore := p.sh(first, leases), strings.TrimSpace(p.sh(first, sent))
	p.sh(second, fmt.Sprintf(`docker compose exec -d app sh -c "echo \"SELECT repeat('x', 1000000)\" >/tmp/bulk.sql; `+
		`echo \$\$ >/tmp/pgbench.pid; exec pgbench -n -f /tmp/bulk.sql -c %d -j 4 -T 3600"`, clients))
	allBusy := fmt.Sprintf("[ $(%s) = %d ]", asApp(busy), clients)
	p.await(first, allBusy)
	p.await(first, "[ $(($("+sent+") - "+sentBefore+")) -gt 2000000000 ]")

	sockets := func(pid string) []string {
		return strings.Fields(p.sh(first, onNode+`'ls -l /proc/`+pid+`/fd | grep -o "socket:.*"'`))
	}
	ofTunnels, ofPID1 := sockets("$("+tunnelsPID+")"), sockets("1")
	shared := slices.DeleteFunc(slices.Clone(ofPID1), func(s string) bool { return !slices.Contains(ofTunnels, s) })
	if len(ofTunnels) < 2*clients || len(ofPID1) >= clients || len(shared) > 1 { // both have the queue by which tunnels are passed on
		p.t.Errorf("with %d clients, the tunnels have the sockets %s, and PID 1 has %s", clients, ofTunnels, ofPID1)
	}
	p.sh(first, allBusy)
	p.sh(second, `docker compose exec -T app sh -c 'kill $(cat /tmp/pgbench.pid)'`)
	if after := p.sh(first, leases); after != before || !strings.Contains(before, "epoch") {
		p.t.Errorf("the epoch and the number of lapsed leases were\n%s\nand are\n%s", before, after)
	}
}

// checkRulesOfMachines: rules for a machine's address hold for its gateway, and those for the node's surroundings do not.
func (p *project) checkRulesOfMachines() {
	p.t.Helper()
	const rules = `host all all samehost trust\nhostssl all all 10.0.0.2/32 scram-sha-256\nhost all all 10.0.0.2/32 reject`
	p.sh(first, `docker compose exec -T db-node sh -c 'sed -i "1i `+rules+`" $PGDATA/pg_hba.conf; pgquorum reload'`)
	p.await(second, "{ "+asAppWith("port=5432", howSeen)+"; } 2>&1 | grep 'no encryption, but not the gateway'")
	p.run(second, asAppWith("sslmode=require", howSeen), `^127.74.0.2\|t\n$`)
	p.run(second, asAppWith("sslmode=require password=wrong", howSeen), "password authentication failed")
	p.sh(first, `docker compose exec -T db-node sh -c 'sed -i 1,3d $PGDATA/pg_hba.conf; pgquorum reload'`)
	p.await(second, asApp(howSeen))
}
