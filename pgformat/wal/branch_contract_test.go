// SPDX-License-Identifier: Apache-2.0

//go:build contract

package wal_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// TestContractBranch: on its new timeline a server has what a restart keeps, and a standby from before follows it there.
func TestContractBranch(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		s := l.Init("p", "wal_level=logical\nautovacuum=off\nwal_keep_size=64MB\n", "--wal-segsize=1")
		s.Start()
		s.One("create unlogged table cache (i serial); create table t (i int); select 1")
		s.One("select pg_create_logical_replication_slot('changes', 'test_decoding')")
		standby := s.Backup("standby", fmt.Sprintf("primary_conninfo='host=%s port=%d user=postgres'\n", l.Dir, s.Port))
		const segment = 1 << 20
		places := []struct {
			name  string
			every int64 // the checkpoint begins 48 bytes before a multiple of this
		}{{"within a page", 1 << 10}, {"across pages", 8 << 10}, {"across segments", segment}}
		for i, place := range places {
			s.One("insert into cache default values; insert into t values (1); select 1")
			if _, ok := wal.BranchPoint(s.Data); ok {
				t.Fatal("a running server has a branch point")
			}
			at := stopWithCheckpointAt(t, s, place.every)
			next := at.Timeline + 4

			control := filepath.Join(s.Data, "global", "pg_control")
			before, err := os.ReadFile(control)
			must(err)
			must(wal.Branch(s.Data, next))
			must(os.WriteFile(control, before, 0o600)) // as if it was interrupted before its last step
			must(wal.Branch(s.Data, next))
			must(wal.Branch(s.Data, next))
			if end, _, err := wal.EndOfDirectory(s.Data); err != nil || end.Timeline != next {
				t.Fatalf("%s: the WAL ends at %v: %v", place.name, end, err)
			}

			s.Start()
			got := s.One("select concat_ws(' ', count(*), max(i), (select timeline_id from pg_control_checkpoint())) from cache")
			if want := fmt.Sprint(i+1, i+1, uint32(next)); got != want {
				t.Errorf("%s: the rows, the sequence and the timeline are %s, want %s", place.name, got, want)
			}
		}
		s.One("insert into t values (1); select 1")
		if got := s.One("select count(*) from pg_logical_slot_get_changes('changes', null, null) where data like 'table public.t: INSERT%'"); got != "4" {
			t.Errorf("the slot has %s of 4 changes", got)
		}
		standby.Start()
		pgtest.Wait(t, "replay", time.Minute, func() bool { return standby.One("select count(*) from t") == "4" })

		s.Kill()
		if _, ok := wal.BranchPoint(s.Data); ok {
			t.Error("a crashed server has a branch point")
		}
		standby.Stop()
		if _, ok := wal.BranchPoint(standby.Data); ok {
			t.Error("a standby has a branch point")
		}
	})
}

// stopWithCheckpointAt pads the WAL so that the shutdown checkpoint begins 48 bytes before a multiple of every. Another record
// may come between, so it is repeated until the control file shows that.
func stopWithCheckpointAt(t *testing.T, s *pgtest.Server, every int64) cluster.Position {
	// A message takes 51 bytes more than its text.
	const pad = `do $$ declare gap bigint; begin loop
			gap := (%[1]d - 48 - (pg_current_wal_insert_lsn() - '0/0')::bigint %% %[1]d + %[1]d) %% %[1]d;
			exit when gap = 0;
			perform pg_logical_emit_message(false, '', repeat('x', case when gap between 56 and 272 then gap::int - 51 else 100 end));
		end loop; end $$; select 1`
	for range 5 {
		s.One(fmt.Sprintf(pad, every))
		s.Stop()
		at, ok := wal.BranchPoint(s.Data)
		if !ok {
			t.Fatal("a server that was shut down has no branch point")
		}
		if (int64(at.LSN)+48)%every == 0 {
			return at
		}
		s.Start()
	}
	t.Fatalf("the checkpoint never begins before a multiple of %d", every)
	return cluster.Position{}
}
