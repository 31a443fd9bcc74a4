// SPDX-License-Identifier: Apache-2.0

//go:build contract

package collate_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/data/collate"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// A difference is found and named, and the data directory is unchanged, down to the times of its files. The WAL
// segments are too large for the default settings of Postgres.
func TestContractMismatches(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s := l.Init("old", "", "--locale=en_US.utf8", "--wal-segsize=64")
		run := func(args []string, input string) (string, error) {
			cmd := exec.Command(filepath.Join(l.Bin, "postgres"), args...)
			cmd.Stdin = strings.NewReader(input)
			var errs bytes.Buffer
			cmd.Stderr = &errs
			out, err := cmd.Output()
			return string(out) + errs.String(), err
		}
		differ := func(want string) {
			t.Helper()
			before := modTimes(t, s.Data)
			got, err := collate.Mismatches(s.Data, filepath.Join(l.Dir, "work"), run)
			if err != nil || !strings.Contains(got, want) || (got == "") != (want == "") {
				t.Fatalf("%q, want %q, %v", got, want, err)
			}
			if modTimes(t, s.Data) != before {
				t.Fatal("the data directory was modified")
			}
		}
		differ("")
		s.Start()
		if pgmajors.DatabaseCollationVersion.In(l.Version) {
			s.One("update pg_database set datcollversion = '1.5' where datname = 'postgres'; select 1")
			s.Stop()
			differ("postgres has 1.5, here it is ")
			return
		}
		inTemplate := func(sql string) {
			l.Run("psql", "-h", l.Dir, "-p", strconv.Itoa(s.Port), "-U", pgtest.User, "-d", "template1", "-c", sql)
			s.Stop()
		}
		inTemplate("update pg_collation set collversion = '1.5' where collprovider = 'c' and collversion is not null")
		differ(`collation "en_US.utf8" in template1 has 1.5, here it is `)
		s.Start()
		inTemplate(`alter collation "en_US.utf8" refresh version`)
		differ("")
	})
}

func modTimes(t *testing.T, dir string) string {
	t.Helper()
	var b strings.Builder
	err := filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err == nil {
			b.WriteString(path + info.ModTime().String() + "\n")
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}
