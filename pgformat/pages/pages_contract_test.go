// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pages

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// TestContractPages: a scan finds exactly the pages that Postgres refuses, with checksums and without (PROTOCOL 24.1).
func TestContractPages(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s := l.Init("a", "autovacuum = off\n", "--data-checksums")
		s.Start()
		s.One("create table intact as select i, array[i] a, point(i, i) p from generate_series(1, 5000) i")
		for _, index := range []string{"btree (i)", "hash (i)", "brin (i)", "gin (a)", "gist (p)", "spgist (p)"} {
			s.One("create index on intact using " + index)
		}
		harms := map[string]func(b []byte){
			"one_byte": func(b []byte) { b[Size-8]++ }, "garbage": func(b []byte) { copy(b, pgtest.GarbagePage()) },
			"first_sector": func(b []byte) { clear(b[:512]) }, "zeros": func(b []byte) { clear(b) },
		}
		files := map[string]string{}
		for name := range harms {
			s.One("create table " + name + " as select generate_series(1, 1000)")
			files[name] = s.One("select pg_relation_filepath('" + name + "')")
		}
		s.Stop()
		for name, harm := range harms {
			b, err := os.ReadFile(filepath.Join(s.Data, files[name]))
			if err != nil {
				t.Fatal(err)
			}
			harm(b[2*Size : 3*Size])
			pgtest.Overwrite(t, filepath.Join(s.Data, files[name]), 0, b)
		}
		compare := func(want int) {
			found := scanAll(t, open(t, s.Data))
			s.Start()
			defer s.Stop()
			for name, file := range files {
				_, err := pgtest.TryQuery(s.Conn(), "select count(*) from "+name)
				if len(found) != want || slices.Contains(found, cluster.Page{File: file, Block: 2}) != (err != nil) {
					t.Errorf("%s in %s: Postgres says %v, and the scan %v", name, file, err, found)
				}
			}
			if got := fmt.Sprint(open(t, s.Data).segmentBlocks); got != s.One("select setting from pg_settings where name = 'segment_size'") {
				t.Errorf("files of %s blocks", got)
			}
		}
		compare(3)
		l.Run("pg_checksums", "--disable", "--no-sync", s.Data)
		compare(2)
	})
}
