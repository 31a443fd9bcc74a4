// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"io/fs"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
)

// files is a Source in memory.
type files map[string]string

func (f files) ReadFile(path string) ([]byte, error) {
	if text, ok := f[path]; ok {
		return []byte(text), nil
	}
	return nil, fs.ErrNotExist
}

func (f files) List(dir string) (names []string, err error) {
	for path := range f {
		if filepath.Dir(path) == dir {
			names = append(names, filepath.Base(path))
		}
	}
	return names, nil
}

// gatewayAt is a gateway at 172.18.0.9, as Postgres at 172.18.0.2 sees it.
var gatewayAt = RemoteClient{
	Addr: netip.MustParseAddr("172.18.0.9"), Own: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/8"), netip.MustParsePrefix("172.18.0.2/16")},
	Named: func(host string) bool { return host == "db.example" || host == ".example" },
}

const official = "local all all trust\nhost all all 127.0.0.1/32 trust\nhost all all ::1/128 trust\nhost replication all 127.0.0.1/32 trust\n"

// TestFindTrustRule: a trust rule for a gateway's address would admit every client of that gateway.
func TestFindTrustRule(t *testing.T) {
	for _, c := range []struct{ name, hba, want string }{
		{"the official file", official + "\nhost all all all scram-sha-256\n", ""},
		{"POSTGRES_HOST_AUTH_METHOD=trust", official + "\nhost all all all trust\n", ""},
		{"the neighbours", official + "host all all samenet trust # ours\nhost all all all md5", "host all all samenet trust"},
		{"a subnet", "host shop app 172.16.0.0/12 trust", "host shop app 172.16.0.0/12 trust"},
		{"a subnet with a mask", "host shop app 172.18.0.0 255.255.0.0 trust", "host shop app 172.18.0.0 255.255.0.0 trust"},
		{"a short subnet", "host all all 172.18.0/16 trust", "host all all 172.18.0/16 trust"},
		{"everybody, in short", "host all all samenet trust\nhost all all 0/0 trust", ""},
		{"another subnet", "host all all 172.19.0.0/16 trust", ""},
		{"the other family", "host all all ::/0 trust", ""},
		{"this machine", "host all all samehost trust", ""},
		{"a host name", "host all all db.example trust", "host all all db.example trust"},
		{"a domain", "host all all .example trust", "host all all .example trust"},
		{"another host name", "host all all web.example trust", ""},
		{"replication", "host replication all samenet trust\nhost all all all trust", "host replication all samenet trust"},
		{"an earlier rule asks for a password", "host all all samenet md5\nhost all app 172.18.0.0/16 trust", ""},
		{"an earlier rule for somebody else", "host all bob samenet md5\nhost all all 172.18.0.0/16 trust", "host all all 172.18.0.0/16 trust"},
		{"an earlier rule for some of them", "host all +staff samenet md5\nhost all bob 172.18.0.0/16 trust", "host all bob 172.18.0.0/16 trust"},
		{"an earlier rule for a name", "host all all db.example md5\nhost all all 172.18.0.0/16 trust", "host all all 172.18.0.0/16 trust"},
		{"an earlier rule without TLS", "hostnossl all all all reject\nhost all all samenet trust", "host all all samenet trust"},
		{"all addresses are trusted too", "host all all samenet trust\nhost all all 0.0.0.0/0 trust", ""},
		{"all addresses are trusted too, but for one", "host all all samenet trust\nhost all admin all md5\nhost all all all trust", "host all all samenet trust"},
		{"all addresses are trusted for one database", "host all all samenet trust\nhost shop all all trust", "host all all samenet trust"},
		{"everybody but a group", "host all bob samenet trust\nhost all +staff all md5\nhost all all all trust", "host all bob samenet trust"},
		{"everybody but a network", "host all all 10.9.0.0/16 md5\nhost all all all trust", "host all all all trust"},
		{"everybody but one from a network", "host all bob 10.9.0.0/16 reject\nhost all all all trust", "host all all all trust"},
		{"a rule for a network that comes too late", "host all all all trust\nhost all all 10.9.0.0/16 md5", ""},
		{"everybody, beside the cluster's own lines", HBA(HBAParams{
			ReplUser: "pgquorum", ReplTLS: true, From: []string{"172.18.0.3/32", "172.18.0.9/32"}, User: official + "host all all all trust", UserFile: "/x",
		}), ""},
		{"quotes", `host "all" "a ""b""",c samenet trust`, `host "all" "a ""b""",c samenet trust`},
		{"a continued line", "host all all \\\n samenet trust", "host all all samenet trust"},
		{"a list in a file", "host all @who samenet trust", "host all app,web samenet trust"},
		{"an included file", "include more.conf", "host all app samenet trust"},
		{"an included directory", "include_dir d", "host all web samenet trust"},
		{"files that include each other", strings.Repeat("include /etc/pg/hba.conf\n", 9) + "host all all samenet trust", "host all all samenet trust"},
		{"what Postgres cannot read", "host all\nhosts all all samenet trust\nhost all all 1.2.3.4 trust\nhost all all 1.2.3.4 255.0.255.0 trust", ""},
	} {
		src := files{
			"/etc/pg/hba.conf": c.hba, "/etc/pg/who": "app\nweb # not bob", "/etc/pg/more.conf": "host all app samenet trust",
			"/etc/pg/d/a.conf": "host all web samenet trust", "/etc/pg/d/b": "host all bob samenet trust",
		}
		if got := FindTrustRule(ReadHBA(src, "/etc/pg/hba.conf"), gatewayAt); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// FuzzTrusted: the remedy that we suggest always works, and a file that trusts every address needs none.
func FuzzTrusted(f *testing.F) {
	f.Add("host all @x samenet trust\ninclude hba.conf\nhost \"a,b\"\"c\" /^x 1.2.3.4 255.0.0.0 trust")
	f.Add("hostssl replication,all +a .example trust\\\n # x")
	f.Fuzz(func(t *testing.T, user string) {
		for _, before := range []string{"host all,replication all 172.18.0.9/32 scram-sha-256\n", "host all,replication all all trust\n"} {
			rules := ReadHBA(files{"/hba.conf": before + user}, "/hba.conf")
			if got := FindTrustRule(rules, gatewayAt); got != "" {
				t.Fatalf("%q is trusted after %q", got, before)
			}
		}
	})
}

// TestLoopbackIsNotTrusted: on the host's network the lines of initdb do not count, however they are spelt. One for a
// certain role does.
func TestLoopbackIsNotTrusted(t *testing.T) {
	const initdb = "host    all             all             127.0.0.1/32            trust\nhost    all             all             ::1/128                 trust\n" +
		"host    replication     all             127.0.0.1/32            trust\n"
	const own = "host shop app 127.0.0.1/32 trust\n"
	const edited = "host all all ::1/128 trust\r\nhost all all ::1/128 trust # mine\n" +
		"host all all localhost trust\nhost shop all 127.0.0.1 255.0.0.0 trust\n"
	for host, want := range map[bool]int{true: 7, false: 0} {
		got := HBA(HBAParams{ReplUser: "pgquorum", User: initdb + edited + own, UserFile: "/d/pg_hba.conf", HostNetwork: host})
		if strings.Count(got, "# left out: host ") != want || !strings.HasSuffix(got, "\n"+own) {
			t.Error(got)
		}
	}
}

// TestCronOnTheHost: pg_cron logs in at localhost without a password, unless it uses background workers.
func TestCronOnTheHost(t *testing.T) {
	for _, host := range []bool{true, false} {
		if got := Main(MainParams{HostNetwork: host}); strings.Contains(got, Line("cron.use_background_workers", "on")) != host {
			t.Errorf("on the network of the host: %t\n%s", host, got)
		}
	}
}
