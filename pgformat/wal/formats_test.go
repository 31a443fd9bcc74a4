// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// TestRealFiles reads a pg_control and a WAL of each format, and compares with pg_controldata and pg_waldump. See
// testdata/record.
func TestRealFiles(t *testing.T) {
	for _, major := range []int{13, 18, pgmajors.Newest()} {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			dir := t.TempDir()
			if out, err := exec.Command("tar", "-xzf", fmt.Sprintf("testdata/%d.tar.gz", major), "-C", dir).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			text := func(name string) string {
				b, err := os.ReadFile(filepath.Join(dir, name))
				if err != nil {
					t.Fatal(err)
				}
				return string(b)
			}
			c, err := ReadControl(dir)
			if err != nil {
				t.Fatal(err)
			}
			compareWithControldata(t, c, text("controldata.txt"), major)

			dump := text("waldump.txt")
			records := regexp.MustCompile(`lsn: (\S+), prev`).FindAllStringSubmatch(dump, -1)
			if !strings.Contains(dump, "OVERWRITE_CONTRECORD") {
				t.Fatalf("no record was overwritten:\n%s", dump)
			}
			torn := regexp.MustCompile(`OVERWRITE_CONTRECORD lsn ([0-9A-F/]+)`).FindStringSubmatch(dump)[1]
			got, err := End(EndParams{Dir: filepath.Join(dir, "pg_wal"), Timeline: 1, SegmentSize: c.WALSegmentSize, Start: mustLSN(t, torn), RedoPoint: true})
			if last := mustLSN(t, records[len(records)-1][1]); err != nil || got.LastRecord != last {
				t.Errorf("from the torn record at %s the walk ends with %+v, %v; pg_waldump ends at %s", torn, got, err, last)
			}
			if whole, _, err := EndOfDirectory(dir); err != nil || whole.Position != got.Position {
				t.Errorf("the directory ends at %v, %v; want %v", whole.Position, err, got.Position)
			}
			err = SetSystemID(dir, 42)
			if changed, unread := ReadControl(dir); err != nil || changed.SystemID != 42 || changed.Redo != c.Redo {
				t.Errorf("with another system identifier: %+v, %v, %v", changed, err, unread)
			}
		})
	}
}

func mustLSN(t *testing.T, text string) cluster.LSN {
	t.Helper()
	lsn, err := cluster.ParseLSN(text)
	if err != nil {
		t.Fatal(err)
	}
	return lsn
}

func compareWithControldata(t *testing.T, c Control, output string, major int) {
	t.Helper()
	shown := map[string]string{}
	for line := range strings.Lines(output) {
		name, value, _ := strings.Cut(line, ":")
		shown[name] = strings.TrimSpace(value)
		if lsn, err := cluster.ParseLSN(shown[name]); err == nil { // 19 pads it with zeros
			shown[name] = lsn.String()
		}
	}
	for name, got := range map[string]string{
		"Database system identifier":         fmt.Sprint(uint64(c.SystemID)),
		"Database cluster state":             c.State.String(),
		"Latest checkpoint location":         c.Checkpoint.String(),
		"Latest checkpoint's REDO location":  c.Redo.String(),
		"Latest checkpoint's TimeLineID":     fmt.Sprint(c.CheckpointTimeline),
		"Time of latest checkpoint":          c.CheckpointTime.UTC().Format(time.ANSIC),
		"Minimum recovery ending location":   c.MinRecoveryPoint.String(),
		"Min recovery ending loc's timeline": fmt.Sprint(c.MinRecoveryTimeline),
		"WAL block size":                     fmt.Sprint(c.WALBlockSize),
		"Bytes per WAL segment":              fmt.Sprint(c.WALSegmentSize),
		"max_connections setting":            fmt.Sprint(c.Limits["max_connections"]),
		"max_worker_processes setting":       fmt.Sprint(c.Limits["max_worker_processes"]),
		"max_wal_senders setting":            fmt.Sprint(c.Limits["max_wal_senders"]),
		"max_prepared_xacts setting":         fmt.Sprint(c.Limits["max_prepared_transactions"]),
		"max_locks_per_xact setting":         fmt.Sprint(c.Limits["max_locks_per_transaction"]),
	} {
		if got != shown[name] || got == "0" || got == "0/0" {
			t.Errorf("%s: pg_controldata shows %q, we read %q", name, shown[name], got)
		}
	}
	if got, want := c.Limits["max_locks_per_transaction"], pgmajors.Nearest(major).Locks; got != want {
		t.Errorf("the default of max_locks_per_transaction is %d, and the table has %d", got, want)
	}
}

// TestUnknownPage: a page of a format that we do not know is an error. Whatever else follows the last record is the end.
func TestUnknownPage(t *testing.T) {
	const future = 0xD1FF
	setMagic := func(magic uint16) func([]byte) {
		return func(page []byte) { binary.LittleEndian.PutUint16(page, magic) }
	}
	for _, c := range []struct {
		name    string
		change  func(page []byte)
		unknown bool
	}{
		{"a later version", setMagic(future), true},
		{"zeros", func(page []byte) { clear(page) }, false},
		{"ones", func(page []byte) { copy(page, bytes.Repeat([]byte{0xFF}, pageSize)) }, false},
		{"garbage", func(page []byte) { _, _ = rand.NewChaCha8([32]byte{}).Read(page) }, false},
		{"no magic number", setMagic(0), false},
		{"a recycled page of a later version", func(page []byte) { setMagic(future)(page); page[10]-- }, false},
		{"flags that this version does not have", func(page []byte) { page[2] |= 0x10 }, false},
	} {
		l := newLog(t)
		start := l.record(100, 0)
		end := l.record(200, 0)
		l.record(3*pageSize, 0)
		l.record(100, 0)
		c.change(l.buf[pageSize : 2*pageSize])
		l.write(t)
		got, err := End(l.params(start))
		if errors.Is(err, ErrUnknownPage) != c.unknown || !c.unknown && (err != nil || got.LSN != end) {
			t.Errorf("%s: %v, %v", c.name, got.LSN, err)
		}
		if at, err := FindCorruption(l.params(l.base), false); err != nil || at != end {
			t.Errorf("%s, after a known page: corruption at %s, %v; want %s", c.name, at, err, end)
		}
	}

	l := newLog(t)
	start := l.record(100, 0)
	l.record(100, 0)
	setMagic(future)(l.buf)
	l.write(t)
	if _, err := End(l.params(start)); !errors.Is(err, ErrUnknownPage) || !strings.Contains(err.Error(), "D1FF, which no release of Postgres 14 to ") {
		t.Errorf("all of a later version: %v", err)
	}
	if at, err := FindCorruption(l.params(l.base), false); !errors.Is(err, ErrUnknownPage) {
		t.Errorf("all of a later version: corruption at %s, %v", at, err)
	}
}
