// SPDX-License-Identifier: Apache-2.0

//go:build contract

package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/progress"
	"github.com/pgquorum/pgquorum/pgctl/data/restored"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

const megabyte = 1 << 20

func bytesIn(dirs ...string) (bytes int64) {
	for _, dir := range dirs {
		_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
			if err == nil && !info.IsDir() {
				bytes += info.Size()
			}
			return nil
		})
	}
	return bytes
}

// measuredReplay has the most space that a replay has taken whenever it asked for a segment.
type measuredReplay struct {
	dir, output      string
	peakWAL, peakAll int64
}

func replayAndMeasure(t *testing.T, l *pgtest.Lab, p *RestorePlan, input string) (m measuredReplay) {
	t.Helper()
	m.dir = filepath.Join(l.Dir, fmt.Sprint("r", l.Rand.Uint32()))
	p.Steps = func(step string) progress.Count {
		return func(int64, int64) {
			if step == "replaying WAL" {
				m.peakWAL = max(m.peakWAL, bytesIn(m.dir+"/pg_wal", m.dir+"/"+spoolDir))
				m.peakAll = max(m.peakAll, bytesIn(m.dir))
			}
		}
	}
	program, err := os.Executable()
	if err = errors.Join(err, os.Mkdir(m.dir, 0o700)); err == nil {
		m.output, err = p.Replay(t.Context(), &restored.Dir{Path: m.dir, Run: postgresRunner(l)}, program, input)
	}
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// startBackedUpPrimary returns a server with segments of 1 MB that has its first base backup.
func startBackedUpPrimary(t *testing.T, l *pgtest.Lab, settings string) (*labArchiver, Search) {
	t.Helper()
	b, err := bucket.Open("file://"+t.TempDir(), bucket.Credentials{})
	if err != nil {
		t.Fatal(err)
	}
	p := startPrimary(l, "autovacuum=off\n"+settings)
	p.One("create table earlier as select repeat('x', 1000) from generate_series(1, 4000)")
	a := startArchiver(t, p, b, 1, nil, func(a *labArchiver) { a.NoTrial = true })
	pgtest.Wait(t, "a base backup", 2*time.Minute, func() bool { a.ship(t); return a.lastStatus().Last != nil })
	return a, Search{Bucket: b, Spool: filepath.Join(t.TempDir(), "spool")}
}

// TestContractReplayedWALIsDeleted: a replay holds a few segments, however many it reads (PROTOCOL 19.9). Transactions that were
// prepared long before the target survive that, and finished ones hold nothing back.
func TestContractReplayedWALIsDeleted(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		a, q := startBackedUpPrimary(t, l, "max_prepared_transactions=3\n")
		c := a.server.Conn()
		run := func(statements ...string) {
			for _, s := range statements {
				pgtest.Query(t, c, s)
			}
		}
		const nextSegment, segments = "select pg_switch_wal()", 40
		run("begin; create table open (); prepare transaction 'open'", nextSegment, "begin; create table late (); prepare transaction 'late'", nextSegment)
		for i := range segments { // the records that end these have every optional part
			run("begin; savepoint s; create table a (i int); create table b (i int); drop table a; prepare transaction 'brief'")
			if i%2 == 0 {
				run("commit prepared 'brief'", "drop table b", nextSegment)
			} else {
				run("rollback prepared 'brief'", nextSegment)
			}
		}
		run("create table last ()")
		moment := serverTime(a.server)
		run("commit prepared 'late'", nextSegment, "drop table last", nextSegment, "create table after ()")
		a.ship(t)
		a.stop()

		for target, want := range map[RecoveryTarget]string{{Time: moment}: `"late open"`, {}: `"open"`} {
			found, err := q.Find(t.Context(), target)
			if err != nil || found.WALBytes < segments*megabyte {
				t.Fatalf("%s is after %d bytes of WAL: %v", target, found.WALBytes, err)
			}
			m := replayAndMeasure(t, l, found.RestorePlan, "SELECT string_agg(gid, ' ' ORDER BY gid) FROM pg_prepared_xacts\n")
			if !strings.Contains(m.output, want) {
				t.Errorf("%s: the prepared transactions are not %s: %s", target, want, m.output)
			}
			if m.peakWAL == 0 || m.peakWAL > 13*megabyte {
				t.Errorf("%s: the replay has held %s of its %s of WAL", target, bytesize.Format(m.peakWAL), bytesize.Format(found.WALBytes))
			}
			d := &restored.Dir{Path: m.dir, Run: postgresRunner(l)}
			if err = d.Prepare(t.Context()); err == nil {
				_, err = d.Query(t.Context(), "postgres", "COMMIT PREPARED 'open'\nTABLE public.open\n")
			}
			if err != nil {
				t.Errorf("%s: commit the prepared transaction: %v", target, err)
			}
		}
	})
}

// TestContractSpaceIsForeseen: a search tells how large the data gets on the way to its target, and how large it is there.
func TestContractSpaceIsForeseen(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		a, q := startBackedUpPrimary(t, l, "")
		c := a.server.Conn()
		load := func(table string, megabytes int) string {
			return fmt.Sprintf("create table %s as select repeat('x', 1000) from generate_series(1, %d)", table, megabytes*900)
		}
		for _, s := range []string{
			load("passing", 20), "drop table passing", "begin; " + load("aborted", 3) + "; rollback", load("lasting", 5),
			"delete from earlier", "vacuum earlier", "create database brief", "drop database brief", "create table last ()",
		} {
			pgtest.Query(t, c, s)
		}
		moment := serverTime(a.server)
		pgtest.Query(t, c, load("later", 25))
		a.ship(t)
		a.stop()
		found, err := q.Find(t.Context(), RecoveryTarget{Time: moment})
		if err != nil {
			t.Fatal(err)
		}
		m := replayAndMeasure(t, l, found.RestorePlan, "")
		if data := bytesIn(m.dir) - bytesIn(m.dir+"/pg_wal"); found.DataBytes < data-megabyte || found.DataBytes > data+2*megabyte {
			t.Errorf("%s of data were foreseen, and it has %s", bytesize.Format(found.DataBytes), bytesize.Format(data))
		}
		if found.PeakBytes < m.peakAll || found.PeakBytes > m.peakAll+found.walSpace()+2*megabyte {
			t.Errorf("%s of space were foreseen, and it has taken %s", bytesize.Format(found.PeakBytes), bytesize.Format(m.peakAll))
		}

		defer func(real func(string) int64) { freeBytes = real }(freeBytes)
		q.KeepWAL = true
		for spare, keeps := range map[int64]bool{100 * megabyte: true, -1: false} {
			freeBytes = func(string) int64 { return found.PeakBytes + spare }
			again, err := q.Find(t.Context(), RecoveryTarget{Time: moment})
			if err != nil || (len(again.spooled) > 0) != keeps || (bytesIn(q.Spool) > 0) != keeps {
				t.Errorf("with %d bytes to spare, the search keeps %d segments: %v", spare, len(again.spooled), err)
			}
		}
	})
}
