// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/wal"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestContractRewindOmitsSharedWAL: the segments before the fork stay as they are, and the fork's own is copied (PROTOCOL 8.3.c).
func TestContractRewindOmitsSharedWAL(t *testing.T) {
	needs.Declare(t, needs.Postgres14)
	w := newTestCluster(t)
	a, b, _ := w.primaryAndTwoStandbys()
	var shared []string
	for range 3 { // the checkpoint leaves the first ones behind, which replay does not need
		shared = append(shared, "pg_wal/"+w.sql(a, "INSERT INTO t VALUES (1) RETURNING pg_walfile_name(pg_current_wal_insert_lsn())")[0][0])
		w.sql(a, "SELECT pg_switch_wal()")
		w.must(a.Checkpoint(w.ctx))
	}
	w.awaitReceived(b, parseLSN(w.sql(a, "SELECT pg_current_wal_flush_lsn()")[0][0]))
	w.must(errors.Join(a.Kill(), a.Gone(w.ctx)))
	elected, err := b.Fence(w.ctx)
	w.must(err)
	_, err = b.Promote(w.ctx, 3, elected.Position)
	w.must(errors.Join(err, b.Checkpoint(w.ctx)))
	w.ensureSlots(b, activeMember(a.inc))
	c, err := wal.ReadControl(a.opt.DataDir)
	w.must(err)
	atFork := "pg_wal/" + wal.SegmentName(c.CheckpointTimeline, elected.Position.LSN, c.WALSegmentSize)
	lacking, short := shared[0], shared[1]
	w.must(errors.Join(os.Remove(b.dataFile(lacking)), os.Truncate(b.dataFile(short), 8192)))
	before, err := os.Stat(a.dataFile(shared[2]))
	w.must(err)

	src := b.source()
	src.Fork.LSN = elected.Position.LSN
	w.must(a.Rewind(w.ctx, src, RewindTarget{SystemID: c.SystemID, Timeline: 3}))

	if after, err := os.Stat(a.dataFile(shared[2])); err != nil || !after.ModTime().Equal(before.ModTime()) {
		t.Errorf("%s was copied or deleted: %v", shared[2], err)
	}
	if fsinfo.HasEntry(a.dataFile(lacking)) {
		t.Errorf("%s is kept, although the source does not have it", lacking)
	}
	for _, name := range []string{short, shared[2], atFork} {
		got, err := os.ReadFile(a.dataFile(name))
		want, sourceErr := os.ReadFile(b.dataFile(name))
		if err := errors.Join(err, sourceErr); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s differs from the source's: %v", name, err)
		}
	}
}

// TestContractRewindWithoutSenders: with all WAL senders taken, pg_rewind logs in by itself (PROTOCOL 8.12).
func TestContractRewindWithoutSenders(t *testing.T) {
	needs.Declare(t, needs.Postgres14)
	w := newTestCluster(t)
	b, c, src, want := w.standbyPastFork()
	w.must(b.OpenGate(w.ctx))
	w.waitFor("all WAL senders are taken", func() bool {
		sender, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=%s port=%d user=postgres replication=database", filepath.Join(w.dir, b.name, "sock"), b.port))
		if err == nil {
			t.Cleanup(func() { _ = sender.Close(context.Background()) })
		}
		return sqlState(err) == codeTooManyConnections
	})
	w.must(c.Rewind(w.ctx, src, want))
}
