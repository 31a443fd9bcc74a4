// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/perimeter"
)

func TestPerimeterRules(t *testing.T) {
	plan := perimeter.Plan{
		Gateways: []perimeter.Gateway{{Address: netip.MustParseAddr("10.0.0.2"), Alias: netip.MustParseAddr("127.74.0.2"), Name: "db2.lan."}},
		Rejected: []netip.Prefix{perimeter.Aliases}, Own: []netip.Prefix{netip.MustParsePrefix("172.18.0.3/16")},
	}
	got := PerimeterRules(plan, rulesOf(`hostssl replication pgquorum G scram-sha-256;host all all 127.0.0.0/8 trust;host all all samehost trust;`+
		`host all all samenet trust;host all all localhost trust;host all all C trust;hostnossl a,"b c" +"x y" .lan reject;`+
		`host "all" all 10.0.0.0 255.0.0.0 ldap ldapprefix="cn=a, ""b""" ldapserver=x;host all all all md5`), "pgquorum")
	want := strings.NewReplacer("\n", perimeterMark+", for 10.0.0.2\n").Replace(`hostnossl a,"b c" +"x y" 127.74.0.2/32 reject
host "all" all 127.74.0.2/32 ldap l"dapprefix=cn=a, ""b""" ldapserver=x
host all all 127.74.0.2/32 md5
`) + "host all,replication all 127.74.0.0/16 reject" + perimeterMark + "\n"
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	file := filepath.Join(t.TempDir(), "pg_hba.conf")
	if err := os.WriteFile(file, []byte(got+"host all all all md5\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if rules := ReadHBA(Disk{}, file); len(rules) != 1 {
		t.Errorf("the rules for a gateway's clients are %v", rules)
	}
}
