// SPDX-License-Identifier: Apache-2.0

package major

import (
	"archive/tar"
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// tree makes files; those that end in = share their content with the same file of another tree.
func tree(t *testing.T, dir, with string, names ...string) {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, strings.TrimSuffix(name, "="))
		err := os.MkdirAll(filepath.Dir(path), 0o700)
		if name, shared := strings.CutSuffix(name, "="); shared {
			err = errors.Join(err, os.Link(filepath.Join(with, name), path))
		} else {
			err = errors.Join(err, os.WriteFile(path, []byte(dir+name), 0o600))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// control is a control file of a standby that was stopped at the checkpoint 0/2000028.
func control(t *testing.T, dir string) {
	t.Helper()
	b, le := make([]byte, 296), binary.LittleEndian
	le.PutUint64(b, 7)
	le.PutUint32(b[8:], 1800)
	le.PutUint32(b[16:], uint32(wal.StateShutDownInRecovery))
	le.PutUint64(b[32:], 0x2000028)
	le.PutUint32(b[228:], 4<<20)
	le.PutUint32(b[292:], crc32.Checksum(b[:292], crc32.MakeTable(crc32.Castagnoli)))
	if err := errors.Join(os.MkdirAll(filepath.Join(dir, "global"), 0o700), os.WriteFile(filepath.Join(dir, "global/pg_control"), b, 0o600)); err != nil {
		t.Fatal(err)
	}
}

// TestUnpack: the second node builds the new directory from the stream and its own old files.
func TestUnpack(t *testing.T) {
	first, second := t.TempDir(), t.TempDir()
	old, upgraded := filepath.Join(first, "old"), filepath.Join(first, "new")
	tree(t, old, "", "base/5/16385", "base/5/16386", "base/5/16386_init", "base/5/16387_fsm", "base/5/16385_vm", "base/5/1259")
	tree(t, upgraded, old, "base/5/16385=", "base/5/16386=", "base/5/16386_init=", "base/5/16387_fsm=", "base/5/16385_vm=", "base/5/1259", "global/pg_control")
	mine, made := filepath.Join(second, "old"), filepath.Join(second, "new")
	tree(t, mine, "", "base/5/16385", "base/5/16386_init", "base/5/1259") // a standby has no unlogged tables
	control(t, mine)
	pack := func(checkpoint string) *bytes.Buffer {
		var b bytes.Buffer
		if err := Pack(&b, old, upgraded, checkpoint); err != nil {
			t.Fatal(err)
		}
		return &b
	}
	if err := Unpack(pack("0/2000098"), mine, made, func(_, _ int64) {}); err == nil || !strings.Contains(err.Error(), "0/2000028") {
		t.Errorf("other old data: %v", err)
	}
	stream := pack("0/2000028")
	var last [2]int64
	want := int64(stream.Len()) - 6*512 // without the first entry, which has four blocks, and the two that end the stream
	if err := Unpack(stream, mine, made, func(done, total int64) { last = [2]int64{done, total} }); err != nil {
		t.Fatal(err)
	}
	if last != [2]int64{want, want} {
		t.Errorf("the last count is %d, want %d", last, want)
	}
	for name, want := range map[string]string{
		"base/5/16385": mine + "base/5/16385", "base/5/1259": upgraded + "base/5/1259", "global/pg_control": upgraded + "global/pg_control",
		"base/5/16386": "",
	} {
		if got, _ := os.ReadFile(filepath.Join(made, name)); string(got) != want {
			t.Errorf("%s is %q, not %q", name, got, want)
		}
	}
	if err := os.Remove(filepath.Join(mine, "base/5/16385")); err != nil {
		t.Fatal(err)
	}
	if err := Unpack(pack("0/2000028"), mine, made, func(_, _ int64) {}); err == nil || !strings.Contains(err.Error(), "base/5/16385") {
		t.Errorf("a table is missing: %v", err)
	}
}

// TestUnpackStaysInside: entries may pass through the link of a tablespace, and lead nowhere else.
func TestUnpackStaysInside(t *testing.T) {
	above := t.TempDir()
	old, made, space := filepath.Join(above, "old"), filepath.Join(above, "new"), filepath.Join(above, "space")
	tree(t, above, "", "other", "old/base/1", "space/PG_17/1")
	err := errors.Join(os.Mkdir(filepath.Join(old, "pg_tblspc"), 0o700), os.Symlink(space, filepath.Join(old, "pg_tblspc/7")),
		os.Mkdir(made, 0o700), os.Symlink(above, filepath.Join(made, "link")), os.Symlink(above, filepath.Join(old, "link")))
	if err != nil {
		t.Fatal(err)
	}
	unpack := func(headers ...tar.Header) error {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		for _, h := range headers {
			if err := w.WriteHeader(&h); err != nil {
				t.Fatal(err)
			}
		}
		return unpackEntries(tar.NewReader(&b), old, made)
	}
	link := func(name, to string) tar.Header { return tar.Header{Typeflag: tar.TypeLink, Name: name, Linkname: to} }
	err = unpack(tar.Header{Typeflag: tar.TypeDir, Name: "pg_tblspc"}, tar.Header{Typeflag: tar.TypeSymlink, Name: "pg_tblspc/7"},
		tar.Header{Typeflag: tar.TypeDir, Name: "pg_tblspc/7/PG_18"}, link("pg_tblspc/7/PG_18/1", "pg_tblspc/7/PG_17/1"))
	if got, _ := os.ReadFile(filepath.Join(space, "PG_18/1")); err != nil || string(got) != above+"space/PG_17/1" {
		t.Fatalf("the tablespace has %q: %v", got, err)
	}
	outside := filepath.Join(above, "outside")
	for _, h := range []tar.Header{
		{Name: "../outside"}, {Name: outside}, {Name: "link/outside"}, {Name: "pg_tblspc/7/../outside"}, {Typeflag: tar.TypeDir, Name: "link/outside"},
		link("../outside", "base/1"), link("link/outside", "base/1"), link("a", "../other"), link("b", "link/other"), link("c", "pg_tblspc/7/../other"),
	} {
		if err := unpack(h); err == nil || fsinfo.HasEntry(outside) {
			t.Fatalf("%s (%s) was unpacked: %v", h.Name, h.Linkname, err)
		}
	}
}
