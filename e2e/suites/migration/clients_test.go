// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const clientFilesScript = `mkdir files; cd files; chmod 755 .
	new='req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2'
	signed='-addext basicConstraints=CA:false -CA ca.crt -CAkey ca.key'
	openssl $new -subj /CN=authority -keyout ca.key -out ca.crt
	openssl $new -subj /CN=db -addext subjectAltName=DNS:db $signed -keyout server.key -out server.crt
	openssl $new -subj /CN=certified $signed -keyout client.key -out client.crt
	chown 999 server.key; . ../.env
	printf '%s\n' 'local all all trust' 'host all all 127.0.0.1/32 trust' "host all all $SUBNET.128/25 trust" \
		'host all all all scram-sha-256' >pg_hba.conf`

// clientLoginsScript prints which passwords get each client in. It needs the variable ports.
const clientLoginsScript = `for client in app guest; do for port in $ports; do for sslmode in disable verify-full; do
		echo $client $(docker compose exec -T -e PGPORT=$port -e PGSSLMODE=$sslmode $client sh -c \
			'for password in "" guess secret; do echo $password=$(PGPASSWORD=$password psql -wAtc "select true" 2>/dev/null); done')
	done; done; done | sort -u`

// TestClientsNoticeNothing: clients that verify the server, those of a trusted subnet and those with a certificate get in as
// before the swap, and nobody else does (PROTOCOL 16.9, 16.41).
func TestClientsNoticeNothing(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	p := harness.NewProject(t, "e2e/testdata/clients", "18")
	p.Sh(fmt.Sprintf("echo SUBNET=10.214.%d >>.env", p.Port/10%256))
	p.Sh(clientFilesScript)
	checkLogins := func(when, ports string) {
		t.Helper()
		const want = "app =t guess=t secret=t\nguest = guess= secret=t"
		p.Await("docker compose exec -T app psql -wAtc 'select pg_is_in_recovery()'", "f")
		if got := p.Sh("ports='" + ports + "'; " + clientLoginsScript); got != want {
			t.Errorf("%s:\n%s", when, harness.DiffLines(want, got))
		}
	}
	p.Sh("docker compose up -d")
	checkLogins("on the single server", "5432")
	p.Sh(harness.OneNodeBehindGateway("db"))
	p.Swap("")
	checkLogins("after the swap", "5432 5433 5434")

	// A holder of the gateway key runs a gateway of its own, outside the subnet. Its client has an address that the rules trust.
	p.Sh(fmt.Sprintf(`docker run -d --label com.docker.compose.project=%s --network container:$(docker compose ps -q guest) --tmpfs /var/lib/postgresql \
		-e PGQUORUM_PEERS=db1 -e PGQUORUM_GATEWAY_KEY=$(cat pgquorum-db/pgquorum_gateway_key) %s pgquorum gateway`, p.Name, harness.Image()))
	p.Await("docker compose exec -T -e PGSSLMODE=disable guest psql -wlh 127.0.0.1 2>&1 || true", "no password supplied")

	p.Sh(`docker compose exec -T db psql -U postgres -c 'create user certified'
		sed -i '1i hostssl all certified all cert' files/pg_hba.conf
		sed -i 's,-c ssl=on,& -c ssl_ca_file=/files/ca.crt,' compose.yml; docker compose up -d`)
	checkLogins("with client certificates", "5432 5433 5434")
	// Not guest: its TLS has to end at the gateway, or it could name another role and be trusted.
	const certified = "docker compose exec -T app psql -wAtc 'select user' 'dbname=postgres user=certified sslmode=verify-full"
	p.Await(certified+" sslcert=/files/client.crt sslkey=/files/client.key'", "certified")
	if out, err := p.Try(certified + "' 2>&1"); err == nil || !strings.Contains(out, "requires a valid client certificate") {
		t.Errorf("without a certificate: %s (%v)", out, err)
	}
}

// TestServiceLeadsToTheNodes: whoever looks only at the swapped service finds Postgres' log, the reason for an outage, and the
// command that starts the nodes. The commands work as printed.
func TestServiceLeadsToTheNodes(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newShop(t, "workflow", "18", "postgres", "owner")
	s.start()
	s.swapOneNode("")
	const log = "docker compose logs postgres"
	s.Sh("! " + asApp("table no_such_table"))
	s.Await("$("+log+" | grep -o 'docker compose logs [a-z0-9 ]*' | tail -1)", "no_such_table")
	s.expect(log+" | grep -c no_such_table || true", "0")

	const start = "docker compose up -d postgres1"
	s.Sh("docker compose stop postgres postgres1; docker start $(docker compose ps -aq postgres)")
	for _, look := range []string{asApp("select"), s.exec("psql -wlU owner"), s.exec("pgquorum status"), log + " --tail 3"} {
		s.Await(look+" 2>&1 || true", "`"+start+"`")
	}
	s.Sh(start)
	s.work("after the start")

	s.Sh(`sed -i 's/^    restart: always/&\n    command: postgres -c work_men=1MB/' compose.yml; docker compose up -d postgres`)
	s.Await(log+" | grep 'there is no primary'", "work_men")
}
