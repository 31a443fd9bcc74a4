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

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/pgformat/perimeter"
)

// TestContractPerimeter: Postgres treats an alias as it has treated its gateway's address, and rejects that address itself
// (PROTOCOL 12.1.e). Loopback addresses play the other machines, which takes calling them routers.
func TestContractPerimeter(t *testing.T) {
	l := newConfigLab(t)
	machines := []netip.Addr{netip.MustParseAddr("127.0.0.2"), netip.MustParseAddr("127.0.0.3"), netip.MustParseAddr("127.0.0.4")}
	l.n.config.Linked = func() []netip.Addr { return machines }
	l.sql(l.n, `CREATE ROLE "a, group"; CREATE ROLE member LOGIN IN ROLE "a, group"; CREATE ROLE "all" LOGIN; CREATE ROLE listed LOGIN; CREATE ROLE other LOGIN`)
	l.must(os.WriteFile(l.n.dataFile("users"), []byte("listed\n"), 0o600))
	l.must(os.WriteFile(l.n.dataFile("pg_hba.conf"), []byte(`
local all all trust
host all all 127.0.0.4/32 reject
host all +"a, group" 127.0.0.2/32 trust
hostssl all "all" 127.0.0.2 255.255.255.254 trust
hostnossl all @users 127.0.0.3/32 trust
hostssl all other 127.0.0.3/32 trust clientcert="verify-full"
host all all 127.0.0.2/32 scram-sha-256
host all all 127.0.0.3/32 reject
host all,replication all 127.0.0.0/8 trust
`), 0o600))
	const admitted, refused, asked = "", "28000", "28P01"
	login := func(from netip.Addr, user, sslmode string) string {
		cfg, err := pgconn.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%d dbname=postgres password=wrong user=%s sslmode=%s", l.n.port, user, sslmode))
		l.must(err)
		cfg.DialFunc = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: from.AsSlice()}}).DialContext
		c, err := pgconn.ConnectConfig(l.ctx, cfg)
		if err == nil {
			l.must(c.Close(l.ctx))
		} else if sqlState(err) == "" {
			t.Fatal(err)
		}
		return sqlState(err)
	}
	logins := func(from netip.Addr) (results []string) {
		for _, user := range []string{"member", "all", "listed", "other"} {
			results = append(results, login(from, user, "disable"), login(from, user, "require"))
		}
		return results
	}
	refresh := func() {
		_, err := l.n.RefreshHBA()
		l.must(err)
	}
	refresh()
	before := map[netip.Addr]string{}
	for _, m := range machines {
		before[m] = fmt.Sprintf("%q", logins(m))
	}
	if want := fmt.Sprintf("%q", []string{admitted, admitted, asked, admitted, asked, asked, asked, asked}); before[machines[0]] != want {
		t.Fatalf("without a perimeter, the logins give %s, want %s", before[machines[0]], want)
	}

	p := perimeter.New(nil, func() perimeter.Networks { return perimeter.Networks{Routers: machines} })
	l.n.config.Perimeter = p
	for _, m := range machines {
		p.AddTunnels(m, "")
	}
	refresh()
	for _, m := range machines {
		if got := fmt.Sprintf("%q", logins(p.AliasOf(m))); got != before[m] {
			t.Errorf("the alias of %s gives %s, and that address gave %s", m, got, before[m])
		}
		if got := strings.Join(logins(m), ""); got != strings.Repeat(refused, 8) {
			t.Errorf("%s itself gets %s", m, got)
		}
		if standby, client := login(m, "pgquorum", "require"), login(p.AliasOf(m), "pgquorum", "require"); standby != asked || client != refused {
			t.Errorf("the replication role gets %s from %s, and %s through its tunnels", standby, m, client)
		}
	}
	if own, unused := login(netip.MustParseAddr("127.0.0.1"), "other", "disable"), login(netip.MustParseAddr("127.74.9.9"), "other", "disable"); own != admitted || unused != refused {
		t.Errorf("the rule for loopback addresses gives %q there, and %q at an alias without rules", own, unused)
	}

	// A gateway's client may come from an address that is rejected at the port itself.
	verdict, err := NewGatewayClients(l.n.Postgres).Check(l.ctx, clientauth.Request{
		Client: machines[0], Gateway: machines[0], Encryption: clientauth.Plain, Login: &clientauth.Login{User: []byte("other"), Database: []byte("postgres")},
	})
	if verdict != clientauth.Admitted {
		t.Errorf("a client of a gateway is %q: %v", verdict, err)
	}
	err = l.n.CheckConfig(l.ctx, cluster.ConfigEdits{cluster.FileHBA.Key(""): new("host all all all md5\nhost all all all mdd5\n")})
	if err == nil || !strings.Contains(err.Error(), "in line 2") {
		t.Errorf("an invalid rule: %v", err)
	}
}
