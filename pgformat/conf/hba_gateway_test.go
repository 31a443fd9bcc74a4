// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// rulesOf parses rules between semicolons. C is the address of the client, and G that of the gateway.
func rulesOf(text string) (rules []HBARule) {
	for line := range strings.SplitSeq(strings.NewReplacer(" C ", " 10.0.0.1/32 ", " G ", " 10.0.0.2/32 ").Replace(text), ";") {
		r, ok := parseRule(tokenize(line, nil))
		if !ok {
			panic(line)
		}
		rules = append(rules, r)
	}
	return rules
}

func judge(rules []HBARule, login *clientauth.Login) clientauth.Verdict {
	return GatewayLogin{
		Client: RemoteClient{Addr: netip.MustParseAddr("10.0.0.1")}, Gateway: RemoteClient{Addr: netip.MustParseAddr("10.0.0.2")},
		Encryption: clientauth.TLS, Login: login, ReplUser: "repl", Matches: strings.Contains,
		MemberOf: func(role string) bool { return strings.Contains(string(login.User), role) },
	}.Judge(rules)
}

func TestJudge(t *testing.T) {
	for _, c := range []struct {
		rules    string
		want     clientauth.Verdict
		endToEnd bool
	}{
		{"host all all all md5", clientauth.Admitted, true},
		{"host all app C reject; host all all all md5", clientauth.Rejected, false},
		{"host all bob C reject; host all all all md5", clientauth.Admitted, false},
		{"hostnossl all all C reject; host all all all md5", clientauth.Admitted, true},
		{"host all all G md5", clientauth.NoEntry, false},
		{"host all all C md5", clientauth.GatewayRejected, true},
		{"host all all C trust; host all all all scram-sha-256", clientauth.TrustLost, true},
		{"host all all 10.0.0.0/24 trust; host all all all scram-sha-256", clientauth.Admitted, true},
		{"host all all G trust; host all all all scram-sha-256", clientauth.NeedsPassword, false},
		{"host all all G trust; host all all C md5", clientauth.NeedsPassword, false},
		{"host all bob 10.0.0.0/24 trust; host all all G trust; host all all all password", clientauth.NeedsPassword, false},
		{"host all all G trust", clientauth.NoEntry, false},
		{"host all all G trust; host all all all reject", clientauth.Rejected, false},
		{"host all all G trust; hostssl all all all md5 clientcert=verify-full", clientauth.OtherMethod, false},
		{"host all all G trust; host all all all ldap ldapserver=a", clientauth.OtherMethod, false},
		{"host all all C md5; host all all all scram-sha-256", clientauth.Admitted, true},
		{"host all all C scram-sha-256; host all all all md5", clientauth.OtherMethod, false},
		{"hostssl all all C cert; host all all all md5", clientauth.OtherMethod, false},
		{"hostssl all all C trust clientcert=verify-ca; host all all all md5", clientauth.OtherMethod, false},
		{"host all all C ldap ldapserver=a; host all all G ldap ldapserver=b", clientauth.OtherMethod, false},
		{"hostssl shop +app C cert; hostssl shop +app G cert; host shop all all reject; host all all all md5", clientauth.Admitted, true},
		{"host all repl G md5; host all repl all reject; host all all all md5", clientauth.Admitted, true},
	} {
		rules := rulesOf(c.rules)
		got, hidden := judge(rules, &clientauth.Login{User: []byte("app"), Database: []byte("shop")}), judge(rules, nil)
		if got != c.want || (hidden == clientauth.Admitted) != c.endToEnd {
			t.Errorf("%s: %s, and %s if hidden; want %s, end to end: %t", c.rules, got, hidden, c.want, c.endToEnd)
		}
	}
}

// TestHiddenLoginGainsNothing: where TLS passes through, each login is either allowed, or rejected by Postgres.
func TestHiddenLoginGainsNothing(t *testing.T) {
	rnd, passed := rand.New(rand.NewPCG(1, 2)), 0
	pick := func(of string) string { all := strings.Fields(of); return all[rnd.IntN(len(all))] + " " }
	for range 5000 {
		var lines []string
		for range 1 + rnd.IntN(5) {
			lines = append(lines, "host "+pick("all all a b a,b /a sameuser samerole replication all,replication")+pick("all all a b +a +b /b")+pick("C G all")+pick("reject md5 md5 cert trust"))
		}
		text := strings.Join(lines, ";")
		rules := rulesOf(text)
		if judge(rules, nil) != clientauth.Admitted {
			continue
		}
		passed++
		forPostgres := rulesOf(strings.NewReplacer(" G ", " all ", " C ", " ::1/128 ").Replace(text))
		for _, db := range []string{"a", "b", "ab", "c", ""} {
			for _, user := range []string{"a", "b", "ab", "c"} {
				l := &clientauth.Login{User: []byte(user), Database: []byte(db), Physical: db == ""}
				if got := judge(rules, l); !got.LetsIn() && judge(forPostgres, l) == clientauth.Admitted {
					t.Fatalf("%s: TLS passes through, but for %s in %q the verdict is %s", text, user, db, got)
				}
			}
		}
	}
	if passed < 1000 {
		t.Errorf("only %d files let TLS through", passed)
	}
}

func TestAddressRules(t *testing.T) {
	got := AddressRules(rulesOf(`host all repl G md5; host all all ::1/128 trust; host all all 0.0.0.0/0 md5; host all all ::/0 md5; host all all all md5;`+
		`host all all C ldap ldapbindpasswd="a secret"; host all all .example reject`), "repl")
	if want := []string{"host all all 10.0.0.1/32 ldap", "host all all .example reject"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
