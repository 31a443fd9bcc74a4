// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// otherUserScript prints which logins a user other than root and postgres gets on the socket.
const otherUserScript = `docker compose exec -T -u nobody db sh -c 'for role in shop postgres guarded pgquorum_local; do for password in "" secret; do
		echo $role/$password=$(PGPASSWORD=$password psql -wAt -U $role shop -c "select not pg_is_in_recovery()" 2>/dev/null)
	done; done' | xargs`

const otherUserLogins = "shop/=t shop/secret=t postgres/= postgres/secret= guarded/= guarded/secret=t pgquorum_local/= pgquorum_local/secret="

// besideStandby is a project whose gateway has only the sockets of db2, as on the second of three machines.
type besideStandby struct{ *harness.Project }

const inGateway = "docker compose exec -T db "

// TestSocketBesideStandby: the habits of a swapped service work if the primary's sockets are not mounted, and nobody else
// gains a login by that (PROTOCOL 16.42).
func TestSocketBesideStandby(t *testing.T) {
	needs.Declare(t, needs.Long)
	p := besideStandby{harness.NewProject(t, "e2e/testdata/relay", "18")}
	p.Sh(fmt.Sprintf(`printf '%%s\n' RELAY_IMAGE=%s RELAY_SECRET=%s RELAY_GATEWAY_KEY=%s >>.env; docker compose up -d`,
		harness.Image(), harness.ASecret, harness.AnotherSecret))
	p.Await(inGateway+"pg_isready", "accepting connections")
	primary := p.Primary("db")
	if primary != "db1" {
		t.Fatalf("the primary is %s", primary)
	}

	// Root can act as postgres on any server, and the relay does that for it.
	relayedLogins := strings.Replace(wantedLogins, "postgres/= postgres/secret=", "postgres/=t postgres/secret=t", 1)
	p.checkLogins("beside a standby", relayedLogins)
	p.expect("pgquorum psql -Atc \"select 'from ' || coalesce(host(inet_client_addr()), 'the socket')\"", "from the socket")
	p.checkCancel("-U shop")
	p.checkCancel("-h localhost -U looped shop")
	p.checkStrangers()
	p.Sh(inGateway + "pgquorum status --wait")
	p.expect("pgquorum config set work_mem=9MB", "changes work_mem")
	p.expect(`psql -U shop -c "create table orders as select repeat('x', 500000) from generate_series(1, 100)"`, "SELECT 100")
	p.expect(`bash -c 'pg_dumpall -U shop | (sleep 8; echo rows=$(grep -c ^xxx))'`, "rows=100") // a reader that pauses, as less does
	p.checkLargeStreams()

	p.switchOverDuringSession("db3")
	p.expect(`bash -c 'echo rows=$(pg_dumpall -U shop | grep -c ^xxx)'`, "rows=100")
	p.switchOverDuringSession("db2")
	p.checkLogins("beside the primary", wantedLogins)
	p.switchOverDuringSession("db1")
	p.checkSilentPrimary()

	p.Sh(inGateway + "pgquorum status --wait; docker compose kill db2")
	p.Await(`docker compose exec -T db1 pgquorum status | grep -E '^primary +db[13]'`, "primary")
	p.expect("psql -U shop -c select", "docker compose up -d db-node")
}

func (p besideStandby) expect(command, want string) {
	p.T.Helper()
	got, err := p.Try(inGateway + command + " 2>&1")
	if !strings.Contains(got, want) {
		p.T.Errorf("%s: %s, %v", command, got, err)
	}
}

func (p besideStandby) checkLogins(when, want string) {
	p.T.Helper()
	want += "\n" + otherUserLogins
	got := p.Sh(loginsScript + "\n" + otherUserScript)
	if got != want {
		p.T.Errorf("%s:\n%s", when, harness.DiffLines(want, got))
	}
}

// startSession begins a statement that does not end, and returns once it runs. session.pid is that of psql. Its output, and
// then "ended", go to session.log.
func (p besideStandby) startSession(login string) {
	p.T.Helper()
	p.Sh(`docker compose exec -d db sh -c 'exec >/tmp/session.log 2>&1
		sh -c "echo \$\$ >/tmp/session.pid; exec psql ` + login + ` -c \"select pg_sleep(900)\""; echo ended'`)
	p.Await(inGateway+`psql -U shop -Atc "select count(*) from pg_stat_activity where query = 'select pg_sleep(900)'"`, "1")
}

// awaitSessionEnd checks what psql has said last.
func (p besideStandby) awaitSessionEnd(want string) {
	p.T.Helper()
	p.Await(inGateway+"cat /tmp/session.log", "ended")
	p.expect("cat /tmp/session.log", want)
}

func (p besideStandby) checkCancel(login string) {
	p.T.Helper()
	p.startSession(login)
	p.Sh(inGateway + `sh -c 'kill -INT $(cat /tmp/session.pid)'`)
	p.awaitSessionEnd("canceling statement")
}

func (p besideStandby) switchOverDuringSession(to string) {
	p.T.Helper()
	p.Sh(inGateway + "pgquorum status --wait")
	p.startSession("-U shop")
	p.expect("pgquorum switchover "+to, to+" is the primary")
	p.awaitSessionEnd("terminating connection")
	p.expect("pg_isready -t 30", "accepting connections")
}

// checkSilentPrimary freezes db1, which therefore closes no connection.
func (p besideStandby) checkSilentPrimary() {
	p.T.Helper()
	p.Sh(inGateway + "pgquorum status --wait")
	p.startSession("-U shop")
	p.Sh("docker compose pause db1")
	p.awaitSessionEnd("closed the connection")
	p.Await(inGateway+"psql -U shop -c 'delete from orders'", "DELETE 100")
	p.Sh("docker compose unpause db1")
}

// checkLargeStreams reads 400 MB in eight sessions, which must not cost the primary its lease.
func (p besideStandby) checkLargeStreams() {
	p.T.Helper()
	epoch := func() string { return harness.LineWith(p.Sh(inGateway+"pgquorum status --json || true"), `"epoch"`) }
	before := epoch()
	p.expect(`bash -c 'for i in $(seq 8); do
		psql -U shop -c "copy (select repeat(chr(120), 99999) from generate_series(1, 500)) to stdout" &
	done | wc -c'`, "400000000")
	after := epoch()
	if before == "" || after != before {
		p.T.Errorf("before large streams: %s; after them: %s", before, after)
	}
}

// checkStrangers tries the role shop, which the socket trusts, and looped, which the loopback address trusts.
func (p besideStandby) checkStrangers() {
	p.T.Helper()
	// An account on a machine reaches every port, but not the volumes.
	answers := p.Sh(`docker compose exec -T -u nobody -e PGPASSWORD= app sh -c 'for to in db:5432 db:5433 db:5434 db1:5432 db2:5432; do for role in shop looped; do
		psql -w -h ${to%:*} -p ${to#*:} -U $role shop -c select 2>&1 || true
	done; done'`)
	if strings.Count(answers, "no password supplied") != 10 {
		p.T.Errorf("logins from the network:\n%s", answers)
	}
	for _, service := range []string{"db", "db1", "db2"} {
		sockets := p.Sh("docker compose exec -T " + service + " cat /proc/net/unix")
		if strings.Contains(sockets, " @") {
			p.T.Errorf("%s has an abstract socket, which needs no mount:\n%s", service, sockets)
		}
	}
	p.expect("stat -c %a /run/pgquorum-nodes/db-node/pgquorum-relay.sock", "600")

	const relayProtocol = "pgquorum-relay/1"
	secret, gatewayKey := p.key(harness.ASecret), p.key(harness.AnotherSecret)
	for _, c := range []struct {
		name      string
		identity  *certs.Identity
		protocols []string
		admitted  bool
	}{
		{"a member", p.identity(secret.Member("db2")), []string{relayProtocol}, true},
		{"the secret, under the name of no member", p.identity(secret.Member("db9")), []string{relayProtocol}, false},
		{"the gateway key", p.identity(gatewayKey.Gateway("db2")), []string{relayProtocol}, false},
		{"the gateway key, with both protocols", p.identity(gatewayKey.Gateway("db2")), []string{relayProtocol, gateway.Protocol}, false},
		{"the gateway key as a secret", p.identity(gatewayKey.Member("db2")), []string{relayProtocol}, false},
		{"no certificate", nil, []string{relayProtocol}, false},
	} {
		conf := &tls.Config{MinVersion: tls.VersionTLS13}
		if c.identity != nil {
			conf = c.identity.ClientTLS("db1")
		}
		conf.NextProtos, conf.InsecureSkipVerify = c.protocols, true // it is the primary that has to refuse
		if p.isRelayed(conf) != c.admitted {
			p.T.Errorf("%s: want a login: %t", c.name, c.admitted)
		}
	}
}

func (p besideStandby) key(secret string) certs.Key {
	p.T.Helper()
	key, err := certs.StretchKey(secret, "")
	if err != nil {
		p.T.Fatal(err)
	}
	return key
}

func (p besideStandby) identity(id *certs.Identity, err error) *certs.Identity {
	p.T.Helper()
	if err != nil {
		p.T.Fatal(err)
	}
	return id
}

// isRelayed asks db1 for a relay as a node would, and reports whether shop is then logged in.
func (p besideStandby) isRelayed(conf *tls.Config) bool {
	p.T.Helper()
	address := p.Sh(`docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' $(docker compose ps -q db1)`)
	raw, err := net.Dial("tcp", net.JoinHostPort(address, "7432"))
	if err != nil {
		p.T.Fatal(err)
	}
	defer raw.Close()
	_ = raw.SetDeadline(time.Now().Add(15 * time.Second))
	const request = `{"primary":"db1","own_user":true}`
	login := &pgproto3.StartupMessage{ProtocolVersion: 3 << 16, Parameters: map[string]string{"user": "shop"}}
	sent, _ := login.Encode(append(binary.BigEndian.AppendUint16(nil, uint16(len(request))), request...))
	sent, _ = (&pgproto3.Terminate{}).Encode(sent)
	c := tls.Client(raw, conf)
	_, _ = c.Write(sent) // a refusal shows in what comes back
	answer, _ := io.ReadAll(c)
	return strings.Contains(string(answer), "server_version")
}
