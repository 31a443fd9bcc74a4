// SPDX-License-Identifier: Apache-2.0

package pgtest

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"
)

const pageSize = 8192

// WritePageFormat makes dir a data directory without checksums, whose relations have 16 blocks in a file.
func WritePageFormat(t testing.TB, dir string, checkpoint uint64) {
	t.Helper()
	path, le := filepath.Join(dir, "global", "pg_control"), binary.LittleEndian
	b, err := os.ReadFile(path)
	if err != nil {
		b = ControlFile(6)
	}
	le.PutUint64(b[32:], checkpoint)
	le.PutUint32(b[216:], pageSize)
	le.PutUint32(b[220:], 16)
	le.PutUint32(b[292:], crc32.Checksum(b[:292], crc32.MakeTable(crc32.Castagnoli)))
	Overwrite(t, path, 0, b)
	Overwrite(t, filepath.Join(dir, "PG_VERSION"), 0, []byte("18\n"))
}

// EmptyPage is valid where there are no checksums.
func EmptyPage(lsn uint32) []byte {
	b, le := make([]byte, pageSize), binary.LittleEndian
	le.PutUint32(b[4:], lsn)
	for i, field := range []uint16{24, pageSize, pageSize} {
		le.PutUint16(b[12+2*i:], field)
	}
	return b
}

// GarbagePage is valid nowhere.
func GarbagePage() []byte { return bytes.Repeat([]byte("garbage\n"), pageSize/8) }

// Overwrite writes at the start of a block, and creates the file if necessary.
func Overwrite(t testing.TB, path string, block int64, b []byte) {
	t.Helper()
	_ = os.MkdirAll(filepath.Dir(path), 0o700)
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		defer f.Close()
		_, err = f.WriteAt(b, block*pageSize)
	}
	if err != nil {
		t.Error(err)
	}
}
