// SPDX-License-Identifier: Apache-2.0

//go:build contract

package operator

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// TestContractLossNotes: before a recovery the operator reads the time of the last commit, as Postgres has recorded it,
// and the logical slots.
func TestContractLossNotes(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s := l.Init("a", "wal_level=logical\ntrack_commit_timestamp=on\nautovacuum=off\nwal_keep_size=128MB\n")
		s.Start()
		s.One("select pg_create_physical_replication_slot('standby')")
		s.One("select pg_create_logical_replication_slot('cdc', 'test_decoding')")
		s.One("create table t as select 1; select 1")
		want := s.One(`select to_char(pg_xact_commit_timestamp(xmin) at time zone 'UTC', 'YYYY-MM-DD HH24:MI:SS.MS') from t`)
		s.One("select pg_switch_wal()")
		s.One("begin; insert into t values (2); rollback; select 1")
		s.Stop()
		end, _, err := wal.EndOfDirectory(s.Data)
		if err != nil {
			t.Fatal(err)
		}
		if got := lastCommitNote(t.Context(), "a", s.Data, end.Position); got != "The last commit that a has is from "+want+" UTC. " {
			t.Errorf("%q, want %s", got, want)
		}
		if got := slotsNote(s.Data); !strings.Contains(got, ": cdc. ") {
			t.Errorf("%q", got)
		}
	})
}
