// SPDX-License-Identifier: Apache-2.0

package initdb

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

func TestFindInitScripts(t *testing.T) {
	dir := t.TempDir()
	for name, c := range map[string]struct {
		text string
		mode os.FileMode
	}{
		"10.sql": {"", 0o644}, "20.sql.gz": {"", 0o644}, "2.sql.zst": {"", 0o644}, "30.sql.xz": {"", 0o644}, "40.txt": {"", 0o644}, "..data": {"", 0o644},
		"50.sh": {"#!/bin/sh\n", 0o755}, "51.sh": {"#!/bin/sh\n", 0o644}, "52.sh": {"echo", 0o755}, "53.sh": {"", 0o755}, "60.sql/x.sql": {"", 0o644},
	} {
		write(t, filepath.Join(dir, name), c.text, c.mode)
	}
	got, err := findInitScripts(dir)
	var want []initScript
	for _, h := range []initScript{
		{"10.sql", kindSQL, false}, {"2.sql.zst", kindZstd, false}, {"20.sql.gz", kindGzip, false}, {"30.sql.xz", kindXZ, false},
		{"40.txt", kindIgnored, false}, {"50.sh", kindShell, true}, {"51.sh", kindShell, false}, {"52.sh", kindShell, false}, {"53.sh", kindShell, false}, {"60.sql", kindIgnored, false},
	} {
		h.path = filepath.Join(dir, h.path)
		want = append(want, h)
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	if got, err := findInitScripts(filepath.Join(dir, "none")); got != nil || err != nil {
		t.Errorf("without the directory: %+v, %v", got, err)
	}
}

// TestDecompress: a truncated file is an error, although psql only sees EOF.
func TestDecompress(t *testing.T) {
	text := strings.Repeat("select 1; -- and what makes this longer\n", 5000)
	for h, pack := range map[scriptKind]func(io.Writer) (io.WriteCloser, error){
		kindGzip: func(w io.Writer) (io.WriteCloser, error) { return gzip.NewWriter(w), nil },
		kindXZ:   func(w io.Writer) (io.WriteCloser, error) { return xz.NewWriter(w) },
		kindZstd: func(w io.Writer) (io.WriteCloser, error) { return zstd.NewWriter(w) },
	} {
		var packed bytes.Buffer
		w, err := pack(&packed)
		if err == nil {
			_, err = io.WriteString(w, text)
		}
		if err != nil || w.Close() != nil {
			t.Fatal(err)
		}
		whole := &decompressor{file: bytes.NewReader(packed.Bytes()), kind: h}
		if got, err := io.ReadAll(whole); err != nil || string(got) != text || whole.readErr() != nil {
			t.Errorf("%d: %d bytes, %v, %v", h, len(got), err, whole.readErr())
		}
		for _, size := range []int{3, packed.Len() / 2} {
			cut := &decompressor{file: bytes.NewReader(packed.Bytes()[:size]), kind: h}
			if _, err := io.ReadAll(cut); err == nil || cut.readErr() == nil {
				t.Errorf("%d: %d bytes of %d give no error", h, size, packed.Len())
			}
		}
	}
}
