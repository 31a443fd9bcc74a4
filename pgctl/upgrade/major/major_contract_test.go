// SPDX-License-Identifier: Apache-2.0

//go:build contract

package major_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/major"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// TestContractUpgrade: data with large WAL segments and no checksums is upgraded, although the temporary servers do not
// read its configuration. An image has one version, so that is the old one and the new one.
func TestContractUpgrade(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		args := []string{"--wal-segsize=64", "--encoding=UTF8"}
		if pgmajors.ChecksumsByDefault.In(l.Version) {
			args = append(args, "--no-data-checksums")
		}
		s := l.Init("old", "jit=off\n", args...)
		s.Start()
		s.One(`create table t (x text collate "de-x-icu" primary key); insert into t values ('kept');
			update pg_collation set collversion = '1.0' where collname = 'de-x-icu'; select 1`)
		if found := mismatchedCollations(t, s); len(found) != 1 {
			t.Fatalf("collation mismatches before the upgrade: %+v", found)
		}
		if l.Version >= 17 {
			s.One(`create function f() returns event_trigger language plpgsql as $$ begin
				if current_setting('listen_addresses') = '' and current_setting('max_worker_processes') = '0' then update public.t set x = 'changed'; end if; end $$;
				create event trigger l on login execute function f(); select 1`)
		}
		s.Stop()
		s.Append("postgresql.auto.conf", "archive_mode=on\narchive_command='touch "+l.Dir+"/archived'\n")

		u := &major.Upgrade{
			OldBin: l.Bin, NewBin: l.Bin, Major: l.Version, Old: s.Data, New: filepath.Join(l.Dir, "new"),
			Work: filepath.Join(l.Dir, "work"), Sockets: l.Dir, User: pgtest.User,
		}
		u.Run = func(ctx context.Context, path string, args []string) (string, error) {
			cmd := exec.CommandContext(ctx, path, args...)
			cmd.Dir, cmd.Stdin = u.Work, strings.NewReader("\n")
			out, err := cmd.CombinedOutput()
			if err != nil {
				err = fmt.Errorf("%w: %s", err, out)
			}
			return strings.ReplaceAll(string(out), "checksum", "Prüfsumme"), err // the image's language may be any
		}
		first := *u
		first.New = filepath.Join(l.Dir, "first") // the upgrade gets a copy, as a dry run does
		if err := errors.Join(first.InitNew(t.Context(), nil), u.InitNew(t.Context(), &first)); err != nil {
			t.Fatal(err)
		}
		if err := u.Link(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(l.Dir + "/archived"); err == nil {
			t.Error("the server of the upgrade has used the archive that ALTER SYSTEM names")
		}
		if err := major.LinkUserFiles(u.Old, u.New); err != nil {
			t.Fatal(err)
		}
		own := filepath.Join(l.Dir, "own.conf")
		if err := errors.Join(os.WriteFile(own, []byte("min_wal_size=128MB\ndata_directory='"+u.Old+"'\n"), 0o600), u.StartAndStop(t.Context(), []string{"-c", "config_file=" + own})); err != nil {
			t.Errorf("with settings that name the old data: %v", err)
		}
		s.Data = u.New
		s.Start()
		if got := s.One("select x || ' ' || current_setting('wal_segment_size') || ' ' || current_setting('archive_mode') from t"); got != "kept 64MB on" {
			t.Errorf("after the upgrade: %q", got)
		}

		// The new directory records the image's ICU version, so package indexcheck cannot rely on versions after an upgrade.
		if found := mismatchedCollations(t, s); len(found) != 0 {
			t.Errorf("the upgrade no longer forgets the collation version of an index: %+v", found)
		}
	})
}

// mismatchedCollations returns the collations of database postgres that would trigger an index check.
func mismatchedCollations(t *testing.T, s *pgtest.Server) []versions.Collation {
	t.Helper()
	c := s.Conn()
	defer c.Close(t.Context())
	found, err := versions.Compare(t.Context(), func(ctx context.Context, db, sql string) ([][]string, error) {
		if db != "" && db != "postgres" {
			return nil, nil
		}
		return pgtest.Ask(c)(ctx, sql)
	})
	if err != nil {
		t.Fatal(err)
	}
	return found.Collations
}
