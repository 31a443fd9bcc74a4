// SPDX-License-Identifier: Apache-2.0

//go:build contract

package wal_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// TestContractExtent compares a mark with what a crash, an older control file and pg_resetwal leave.
func TestContractExtent(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		s := l.Init("p", "")
		controlFile := filepath.Join(s.Data, "global", "pg_control")
		olderControl, err := os.ReadFile(controlFile)
		must(err)
		control, err := wal.ReadControl(s.Data)
		must(err)

		s.Start()
		s.One("create table t as select generate_series(1, 1000); select 1")
		flushed := pgtest.LSN(t, s.Conn(), "select pg_current_wal_flush_lsn()")
		mark := walmark.Mark{System: control.SystemID, Position: cluster.Position{Timeline: 1, LSN: flushed}}
		expect := func(after string, want walmark.Break) {
			t.Helper()
			_, extent, err := wal.ReadExtent(s.Data)
			must(err)
			if got := mark.Check(extent); got != want {
				t.Fatalf("after %s: %+v is %q by %+v, want %q", after, extent, got, mark, want)
			}
		}
		s.Kill()
		expect("a crash", walmark.None)
		s.Start()
		s.Stop()
		expect("a shutdown", walmark.None)

		presentControl, err := os.ReadFile(controlFile)
		must(err)
		must(os.WriteFile(controlFile, olderControl, 0o600))
		expect("an older control file was put back", walmark.Shorter)
		must(os.WriteFile(controlFile, presentControl, 0o600))

		l.Run("pg_resetwal", "--next-wal-file="+wal.SegmentName(3, 9*cluster.LSN(control.WALSegmentSize), control.WALSegmentSize), s.Data)
		expect("a reset onto a timeline without a history file", walmark.Reset)

		must(wal.AllowRecovery(s.Data))
		s.Append("standby.signal", "")
		s.Start()
		if got := s.One("select count(*) from t where pg_is_in_recovery()"); got != "1000" {
			t.Errorf("in recovery, the table has %s rows", got)
		}
		s.One("select pg_promote()")
		s.Stop()
		expect("a server has run on the reset data", walmark.Reset)
	})
}
