// SPDX-License-Identifier: Apache-2.0

//go:build contract

package conf_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// pieces of the lines of a pg_hba.conf.
var (
	hbaTypes   = []string{"host", "hostssl", "hostnossl", `"host"`, "hosts", "local"}
	hbaLists   = []string{"all", `"all"`, "shop", "a,b", "a, b", "a ,b", `"a b"`, `"x""y",c`, "sameuser", "replication", "+staff", "@list", `"@list"`, `a"b"c`, "a#b", `""`}
	hbaPlaces  = []string{"all", `"all"`, "samenet", "samehost", "10.1.2.3/8", "10.1.2.3 255.255.0.0", "::1/128", "fe80::/10", "db.example", ".example", "1.2.3.4", "1.2.3.4/33", "0.0.0.0/0", "0/0", "172.18.0/16", "10.1 255.0", "fe80::%lo/10"}
	hbaMethods = []string{"trust", "md5", "reject", `"trust"`, "scram-sha-256", "faith"}
	hbaBetween = []string{" ", "\t", "  ", " \\\n "}
	hbaEnds    = []string{"", " ", "# c", " # \"c", "\r"}
)

type disk struct{}

func (disk) ReadFile(path string) ([]byte, error) { return os.ReadFile(path) }
func (disk) List(string) ([]string, error)        { return nil, nil }

// TestContractHBA: we read the same rules of a pg_hba.conf as Postgres, in the same order (PROTOCOL 16.9).
func TestContractHBA(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		p := l.Init("p", "")
		p.Append("list", "one two\n# x\n\"th ree\",four\n")
		p.Start()
		c := p.Conn()
		file, read := filepath.Join(p.Data, "pg_hba.conf"), 0
		pick := func(of []string) string { return of[l.Rand.IntN(len(of))] }
		for range pgtest.Rounds(300) {
			between := pick(hbaBetween)
			line := strings.Join([]string{pick(hbaTypes), pick(hbaLists), pick(hbaLists), pick(hbaPlaces), pick(hbaMethods)}, between) + pick(hbaEnds) + "\n"
			if err := os.WriteFile(file, []byte(line), 0o600); err != nil {
				t.Fatal(err)
			}
			theirs := pgtest.Query(t, c, "select type, array_to_string(database, ','), array_to_string(user_name, ','), address, coalesce(netmask, ''), auth_method "+
				"from pg_hba_file_rules where error is null and type <> 'local' order by line_number")
			var ours []string
			for _, r := range conf.ReadHBA(disk{}, file) {
				ours = append(ours, r.Columns())
			}
			if read += len(theirs); len(theirs) > 0 && !slices.Equal(ours, theirs) {
				t.Errorf("%q: Postgres reads %q, we read %q", line, theirs, ours)
			}
		}
		if t.Logf("%d rules read alike", read); read < 30 {
			t.Error("Postgres read too little to show anything")
		}
	})
}
