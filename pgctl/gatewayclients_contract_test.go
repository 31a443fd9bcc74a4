// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/pgctl/server/gate"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// TestContractGatewayClients: Check admits exactly the clients that Postgres asks for a password (PROTOCOL 16.23).
func TestContractGatewayClients(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	w.sql(n, "CREATE ROLE staff; CREATE ROLE team NOINHERIT IN ROLE staff; CREATE ROLE ann IN ROLE team")
	// Where no name server answers, musl waits 5 s for the name of an address.
	_, err := n.execFresh(w.ctx, "test", "ALTER SYSTEM SET authentication_timeout = '1min'")
	w.must(err)
	clients, file := NewGatewayClients(n.Postgres), n.confFile("pg_hba.conf")
	direct := func(from, user, db string) bool { // without a database: replication
		c, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}).Dial("tcp", fmt.Sprintf("127.0.0.1:%d", n.port))
		w.must(err)
		defer c.Close()
		f := pgproto3.NewFrontend(c, c)
		f.Send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": user, "database": db, "replication": fmt.Sprint(db == "")}})
		w.must(f.Flush())
		m, err := f.Receive()
		w.must(err)
		_, refused := m.(*pgproto3.ErrorResponse)
		return !refused
	}
	check := func(c *GatewayClients, from, user, db string) (clientauth.Verdict, error) {
		return c.Check(w.ctx, clientauth.Request{
			Client: netip.MustParseAddr(from), Gateway: netip.MustParseAddr("192.0.2.1"), Encryption: clientauth.Plain,
			Login: &clientauth.Login{User: []byte(user), Database: []byte(db), Physical: db == ""},
		})
	}
	compare := func(what string) {
		for _, from := range []string{"127.0.0.1", "127.0.1.2"} {
			for _, l := range [][2]string{{"ann", "ann"}, {"ann", "staff"}, {"ann", ""}, {"postgres", "replication"}, {"é", `it's\`}} {
				if got, err := check(clients, from, l[0], l[1]); err != nil || (got == clientauth.Admitted) != direct(from, l[0], l[1]) {
					t.Errorf("%s: for %q from %s the verdict is %q (%v), unlike that of Postgres", what, l, from, got, err)
				}
			}
		}
	}
	if _, err := check(clients, "127.0.0.1", "ann", "ann"); err != nil {
		t.Errorf("with the generated file: %v", err)
	}
	write := func(rule string) {
		w.must(os.WriteFile(file, []byte(gate.ProbeLine+"local all all trust\nhost all,replication all 192.0.2.1/32 password\n"+rule+" password\n"), 0o600))
	}
	w.must(os.WriteFile(file+".who", []byte("ann"), 0o600))
	for i, rule := range []string{
		"host all +staff all", `host all "+staff" all`, "host samerole all all", "host sameuser all all", "host replication all all",
		`host "replication" all all`, `host all /^a(n)\1$ all`, "host all /^..$ all", "host /'s all all", "host all all localhost",
		"host all all samehost", `host all all "samehost"`, "host all all samenet", "host all all 127.0.0.2 255.0.0.255",
		"hostssl all all all", "hostnossl all all 127.0.1.0/24", "host all @" + file + ".who all",
	} {
		marker := strings.Repeat("m", i+1)
		write("host all " + marker + " all password\nhost marker all all reject\n" + rule)
		w.must(n.signalReload())
		w.waitFor("Postgres loads "+rule, func() bool { return direct("127.0.0.1", marker, "marker") })
		compare(rule)
	}
	w.must(os.WriteFile(file+".who", []byte("ann postgres"), 0o600))
	compare("an included file that Postgres has not read again")
	write("a mistake\nhost all postgres all")
	w.must(n.signalReload())
	compare("an invalid file")
	if got, err := check(NewGatewayClients(n.Postgres), "127.0.0.1", "postgres", "postgres"); err == nil {
		t.Errorf("the rules in force are unknown, and the verdict is %q", got)
	}
	w.must(os.WriteFile(file, n.config.HBAText(true), 0o600))
	if got, err := clients.Check(w.ctx, clientauth.Request{Encryption: clientauth.TLS}); err == nil {
		t.Errorf("the closed gate, which may open at once, yields the verdict %q", got)
	}
}

// TestContractFormerTrust: a client cannot gain by holding a backend that has started while the gateway was trusted (PROTOCOL 16.23).
func TestContractFormerTrust(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	clients := NewGatewayClients(n.Postgres)
	login := clientauth.Request{
		Client: netip.MustParseAddr("198.51.100.1"), Gateway: netip.MustParseAddr("192.0.2.1"), Encryption: clientauth.Plain,
		Login: &clientauth.Login{User: []byte("postgres"), Database: []byte("postgres")},
	}
	load := func(rules string) {
		w.must(os.WriteFile(n.confFile("pg_hba.conf"), []byte(gate.ProbeLine+"local all all trust\n"+rules+"host all all all scram-sha-256\n"), 0o600))
		w.waitFor("Postgres loads the rules", func() bool {
			w.must(n.signalReload())
			written, _ := clients.versions()
			return clients.confirm(w.ctx, written) == hbaInForce
		})
	}
	expect := func(when string, r clientauth.Request, want clientauth.Verdict) {
		if got, err := clients.Check(w.ctx, r); got != want || err != nil {
			t.Errorf("%s: %q (%v), want %q", when, got, err, want)
		}
	}
	load("host all all 192.0.2.0/24 trust\n")
	expect("while the gateway is trusted", login, clientauth.NeedsPassword)

	load("")
	for i := range *clients.former {
		(*clients.former)[i].until = time.Now().Add(-time.Minute)
	}
	expect("on a new connection", login, clientauth.Admitted)
	login.Age = 2 * time.Minute
	expect("on an older connection", login, clientauth.NeedsPassword)
	login.Login, login.Encryption = nil, clientauth.TLS
	expect("on an older connection with TLS", login, clientauth.NeedsLogin)
}

// TestContractLoginLibraries: there is no stamp, and so no spare, wherever a login library is configured (PROTOCOL 16.28).
func TestContractLoginLibraries(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	w.sql(n, "CREATE ROLE ann")
	clients := NewGatewayClients(n.Postgres)
	alter := func(sql string) {
		_, err := n.execFresh(w.ctx, "test", sql)
		w.must(err)
	}
	for _, scope := range []string{"SYSTEM", "ROLE ann", "DATABASE template1"} {
		for _, setting := range []string{"session_preload_libraries", "local_preload_libraries"} {
			set := "ALTER " + scope + " SET " + setting + " = '$libdir/auto_explain'"
			alter(set + ", login_hook")
			if _, err := clients.LoginStamp(w.ctx); err == nil || !strings.Contains(err.Error(), `"login_hook"`) {
				t.Errorf("%s, login_hook: %v", set, err)
			}
			alter(set)
			if _, err := clients.LoginStamp(w.ctx); err != nil {
				t.Errorf("%s: %v", set, err)
			}
		}
	}
}
