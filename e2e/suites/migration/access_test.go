// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// closedServer listens only on localhost, has no TLS, and delays wrong passwords. Its files are mounted.
const closedServer = `printf '%s\n' 'shared_preload_libraries = auth_delay' 'auth_delay.milliseconds = 2000' >my.conf
	printf '%s\n' 'local all all trust' 'host all all 127.0.0.1/32 trust' 'host all all ::1/128 trust' 'hostssl all admin all scram-sha-256' \
		'hostnossl all intern all reject' 'host all shop,intern,first,second all scram-sha-256' >pg_hba.conf
	sed -i -e 's|"data:/var/lib/postgresql"|&, "./my.conf:/etc/my.conf:ro", "./pg_hba.conf:/etc/pg_hba.conf:ro"|' \
		-e 's|^  db:|&\n    command: [postgres, -c, config_file=/etc/my.conf, -c, hba_file=/etc/pg_hba.conf]|' compose.yml
	docker compose up -d
	for role in admin intern first second; do docker compose exec -T db psql -U shop -c "create user $role password 'password-of-shop'"; done`

// accessProject is a project whose application tries to log in.
type accessProject struct{ *harness.Project }

func loginScript(host, role string) string {
	return fmt.Sprintf(`docker compose exec -T app psql -XAtw -h %s -U %s shop -c "select 'admitted'" 2>&1`, host, role)
}

// expect checks the answer to a role's login at the gateway and at each node.
func (p accessProject) expect(role, want string) {
	p.T.Helper()
	for _, host := range []string{"db", "db1", "db2", "db3"} {
		if got, _ := p.Try(loginScript(host, role)); !strings.Contains(got, want) {
			p.T.Errorf("%s at %s: %s, want %q", role, host, got, want)
		}
	}
}

// await waits until a role can log in at the gateway and at each node.
func (p accessProject) await(role string) {
	p.T.Helper()
	for _, host := range []string{"db", "db1", "db2", "db3"} {
		p.Await(loginScript(host, role), "admitted")
	}
}

// TestSwapListensAsTheServer: on a network with both families, a client of a server on IPv4 is refused on IPv6, and so goes on
// to the name's other address (PROTOCOL 16.40.b).
func TestSwapListensAsTheServer(t *testing.T) {
	needs.Declare(t, needs.Long)
	p := accessProject{harness.NewProject(t, "e2e/testdata/shop", "18")}
	p.Sh(`sed -i 's|^  db:|&\n    command: [postgres, -c, listen_addresses=0.0.0.0]|' compose.yml
		printf 'networks: {default: {enable_ipv6: true, ipam: {config: [{subnet: "fd00:%x:%x::/64"}]}}}\n' $RANDOM $RANDOM >>compose.yml
		docker compose up -d`)
	const ipv6 = `$(docker inspect -f '{{range .NetworkSettings.Networks}}{{.GlobalIPv6Address}}{{end}}' $(docker compose ps -q db))`
	refusesIPv6 := func(who string) {
		p.Await(loginScript("db", "shop"), "admitted")
		if got, _ := p.Try(loginScript(ipv6, "shop")); !strings.Contains(got, "Connection refused") {
			t.Fatalf("%s answers on IPv6: %s", who, got)
		}
	}
	refusesIPv6("the single server")
	p.Swap("--nodes 3")
	refusesIPv6("the gateway")

	p.Sh(`sed -i 's/listen_addresses=0.0.0.0/"listen_addresses=*"/' compose.yml`)
	p.Swap("")
	p.Await(loginScript(ipv6, "shop"), "admitted")
}

// TestSwapAdmitsNobodyNew: the cluster refuses whom the single server refused, until the user changes that as on a single
// server (PROTOCOL 9.3.j, 16.10.a, 16.40.a).
func TestSwapAdmitsNobodyNew(t *testing.T) {
	needs.Declare(t, needs.Long)
	const db, rejected, noEntry = "docker compose exec -T db ", "pg_hba.conf rejects", "no pg_hba.conf entry"
	p := accessProject{harness.NewProject(t, "e2e/testdata/shop", "18")}
	p.Sh(closedServer)
	if got, _ := p.Try(loginScript("db", "shop")); !strings.Contains(got, "Connection refused") {
		t.Fatalf("the single server answers: %s", got)
	}
	printed := p.Swap("--nodes 3")
	p.Sh(db + "pgquorum status --wait")
	p.expect("shop", rejected)
	p.Sh(db + "pgquorum switchover db2; " + db + "pgquorum status --wait")
	p.expect("shop", rejected)
	p.Sh(db + "psql -h localhost -U shop -c 'create table orders ()'")
	p.Await(db+"pgquorum status", "listen_addresses")

	t.Log("the user opens the network")
	p.Sh(`echo "listen_addresses = '*'" >>my.conf`)
	p.await("shop")
	p.expect("admin", noEntry)
	p.expect("intern", rejected)
	began := time.Now()
	answer, _ := p.Try(`docker compose exec -T -e PGPASSWORD=wrong -e PGSSLMODE=disable app psql -wl 2>&1`)
	if took := time.Since(began); took < 2*time.Second || !strings.Contains(answer, "password authentication failed") {
		t.Errorf("a wrong password is answered after %s: %s", took, answer)
	}

	t.Log("the user replaces the rules, once with a backup of the old file")
	const starts = "docker inspect -f '{{.State.StartedAt}}' $(docker compose ps -q db1 db2 db3)"
	before := p.Sh(starts)
	for _, ban := range []struct{ role, backup string }{{"first", ".bak"}, {"second", ""}} {
		p.Sh(fmt.Sprintf("sed -i%s '1i host all %s all reject' pg_hba.conf", ban.backup, ban.role))
		p.expect(ban.role, "admitted") // as on a single server, the mounts have the old file
		p.Sh("docker compose restart db")
		p.Await(loginScript("db", "shop"), "admitted")
		p.expect(ban.role, rejected)
	}
	p.Sh("sed -i '1i no rule' pg_hba.conf; docker compose restart db")
	p.Await(db+"pgquorum status || true", "has an error")
	p.expect("second", rejected)
	p.Sh("sed -i 1d pg_hba.conf; docker compose restart db")
	p.Await(db+"pgquorum status --wait", "")
	if now, primary := p.Sh(starts), p.Primary("db"); now != before || primary != "db2" {
		t.Errorf("the primary is %s. The nodes had started at\n%s\nand now at\n%s", primary, before, now)
	}

	t.Log("the user asks for TLS, and then leaves")
	p.Sh(db + "pgquorum config set ssl=on")
	p.await("admin")
	p.Sh(harness.LineWith(printed, "pgquorum leave") + " || exit")
	p.Await(loginScript("db", "shop"), "admitted")
	if got, _ := p.Try(loginScript("db", "admin")); !strings.Contains(got, noEntry) {
		t.Errorf("after the departure: %s", got)
	}
}
