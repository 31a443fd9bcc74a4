// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"archive/tar"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
)

// TestRestoreLeavesConfig: before recovery, the data directory holds the version for the target, and never the one of an
// earlier attempt. Damage is logged (PROTOCOL 21.8).
func TestRestoreLeavesConfig(t *testing.T) {
	z, err := zstd.NewWriter(nil)
	var base bytes.Buffer
	if err = errors.Join(err, tar.NewWriter(&base).Close()); err != nil {
		t.Fatal(err)
	}
	packed := func(text string) string { return string(z.EncodeAll([]byte(text), nil)) }
	from := t.TempDir()
	storeObjects(t, from, map[string]string{
		"lines/a.json": `{"id":"a","segment":16777216}`,
		"a/backups/b.json": `{"id":"b","began":"2026-01-02T03:00:00Z","ended":"2026-01-02T03:01:00Z","bytes":1024,"archives":[{"name":"base.tar","parts":1}],` +
			`"start":{"timeline":1,"lsn":16777256},"end":{"timeline":1,"lsn":16777296}}`,
		"a/base/b/base.tar.zst.000": packed(base.String()), "a/base/b/backup_manifest.zst": packed(`{"Files":[]}`),
		"a/wal/000000010000000000000001.zst": packed(firstSegment()),

		"a/config/0000000001-20260102T040000.000Z.json.zst": packed(`{"version":1,"values":{"pg_hba.conf":"first"}}`),
		"a/config/0000000002-20260102T050000.000Z.json.zst": packed(`{"version":2,"values":{"pg_hba.conf":"second"}}`),
		"a/config/0000000003-20260102T060000.000Z.json.zst": "damaged",
	})
	dir := t.TempDir()
	for _, c := range []struct{ target, hba, logged string }{
		{"2026-01-02T04:30:00Z", "first", "version=1"},
		{"latest", "second", "0000000003-20260102T060000.000Z.json.zst in file://" + from + " is damaged"},
		{"partial", "second", "version=2"},
		{"2026-01-02T03:30:00Z", "", "files of the base backup"},
	} {
		var log, notes strings.Builder
		fetch := RestoreDataDir(&config.Config{Restore: c.target, RestoreFrom: "file://" + from}, slog.New(slog.NewTextHandler(&log, nil)),
			func(note string) { notes.WriteString(note + "\n") }, "")
		_, done, err := fetch(t.Context(), dir, nil)
		if err != nil {
			t.Fatalf("%s: %v", c.target, err)
		}
		_ = done() // no Postgres has recovered
		var v cluster.ConfigVersion
		text, err := os.ReadFile(filepath.Join(dir, datadir.RestoredConfigFile))
		if err == nil {
			err = json.Unmarshal(text, &v)
		}
		if v.Values[cluster.FileHBA.Key("")] != c.hba || errors.Is(err, fs.ErrNotExist) != (c.hba == "") || !strings.Contains(log.String(), c.logged) {
			t.Errorf("%s: %s, %v; logged:\n%s", c.target, text, err, &log)
		}
		if !strings.Contains(notes.String(), "restoring the backup of 2026-01-02T03:00:00Z: downloading: 1 of 1 kB\n") || !strings.HasSuffix(notes.String(), ": replaying WAL\n") {
			t.Errorf("%s: the notes are\n%s", c.target, &notes)
		}
		if err := os.Remove(filepath.Join(dir, "recovery.signal")); err != nil {
			t.Fatal(err)
		}
	}
}

// firstSegment is WAL of Postgres 18 with a commit at 03:00 and one at 07:00, between which a search finds its target.
func firstSegment() string {
	const size, transaction, segmentSwitch = 16 << 20, 1, 0x40
	le, table := binary.LittleEndian, crc32.MakeTable(crc32.Castagnoli)
	wal, _ := binary.Append(nil, le, struct {
		magic, flags          uint16
		timeline              uint32
		address, rest, system uint64
		segmentSize, pageSize uint32
	}{0xD118, 2, 1, size, 0, 0, size, 8192})
	var previous uint64
	add := func(manager, info byte, body []byte) {
		head := append(le.AppendUint64(le.AppendUint64(nil, uint64(24+len(body))), previous), info, manager, 0, 0)
		previous = size + uint64(len(wal))
		wal = append(le.AppendUint32(append(wal, head...), crc32.Update(crc32.Checksum(body, table), table, head)), body...)
		wal = append(wal, make([]byte, -len(wal)&7)...)
	}
	for _, hour := range []int{3, 7} {
		at := time.Date(2026, 1, 2, hour, 0, 0, 0, time.UTC).Sub(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC))
		add(transaction, 0, le.AppendUint64([]byte{255, 8}, uint64(at.Microseconds())))
	}
	add(0, segmentSwitch, nil)
	return string(append(wal, make([]byte, size-len(wal))...))
}
