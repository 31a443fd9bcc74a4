// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// loginsScript prints which logins reach a primary, by each way in.
const loginsScript = `try='for role in shop postgres guarded looped; do for password in "" secret; do
		echo $role/$password=$(PGPASSWORD=$password psql -wAt -h "$0" -U $role shop -c "select not pg_is_in_recovery()" 2>/dev/null)
	done; done'
	for way in root:db: postgres:db: root:db:localhost root:db:db root:app:db; do
		IFS=: read user service host <<<$way
		echo $way $(docker compose exec -T -u $user $service sh -c "$try" "$host")
	done`

const wantedLogins = `root:db: shop/=t shop/secret=t postgres/= postgres/secret= guarded/= guarded/secret=t looped/= looped/secret=
postgres:db: shop/=t shop/secret=t postgres/=t postgres/secret=t guarded/= guarded/secret=t looped/= looped/secret=
root:db:localhost shop/= shop/secret= postgres/= postgres/secret= guarded/= guarded/secret=t looped/=t looped/secret=t
root:db:db shop/= shop/secret= postgres/= postgres/secret= guarded/= guarded/secret=t looped/= looped/secret=
root:app:db shop/= shop/secret= postgres/= postgres/secret= guarded/= guarded/secret=t looped/= looped/secret=`

// TestHabits: in a swapped service, exactly those logins work that did before, and so do pgquorum's commands (PROTOCOL 16.40).
func TestHabits(t *testing.T) {
	needs.Declare(t, needs.Long)
	const db = "docker compose exec -T db "
	p := harness.NewProject(t, "e2e/testdata/shop", "18")
	p.Sh(`sed -i 's/environment: {/&PGPORT: 5555, /' compose.yml; docker compose up -d`)
	p.Sh(`printf '%s\n' 'local all shop trust' 'local all guarded scram-sha-256' 'local all all peer' 'host all looped 127.0.0.1/32 trust' \
		'host all looped ::1/128 trust' 'host all all all scram-sha-256' | ` + db + `sh -c 'cat >$PGDATA/pg_hba.conf'`)
	p.Sh(db + `psql -U shop -c "create user postgres; create user looped; create user guarded password 'secret'; select pg_reload_conf()"`)
	checkLogins := func(when string) {
		t.Helper()
		if got := p.Sh(loginsScript); got != wantedLogins {
			t.Errorf("%s:\n%s", when, harness.DiffLines(wantedLogins, got))
		}
	}
	expect := func(command, want string) {
		t.Helper()
		if got, err := p.Try(db + command + " 2>&1"); !strings.Contains(got, want) {
			t.Errorf("%s: %s, %v", command, got, err)
		}
	}
	checkLogins("on the single server")
	p.Swap("")
	p.Sh(db + "pgquorum status --wait")
	checkLogins("after the swap")
	expect("timeout -s INT 5 psql -h localhost -U looped shop -c 'select pg_sleep(600)'", "canceling statement")
	expect("pgquorum switchover db2", "db2 is the primary")
	expect("pgquorum psql -c 'create table orders ()'", "CREATE TABLE")
	expect("pgquorum config set work_mem=9MB", "changes work_mem")
	expect("pgquorum recover", "this container is a gateway")
	expect("pgquorum kit", "this container is a gateway")

	p.Sh(db + "pgquorum status --wait; docker compose kill db2")
	p.Await(db+"pg_dumpall -U shop", "CREATE TABLE public.orders")
	checkLogins("after a failover")
	p.Sh("docker compose kill db; docker start $(docker compose ps -aq db)") // its sockets stay behind
	p.Await(db+"pgquorum status", "primary")                                 // pg_isready could get through the old link to the primary before the gateway runs
	p.Await(db+"pg_isready", "accepting connections")

	p.Sh("docker compose kill " + p.Primary("db"))
	expect("psql -U shop -c select", "there is no primary at the moment")
	expect("pg_isready -t 0 -h localhost", "rejecting connections")
	expect("pgquorum status", "unreachable")
}
