// SPDX-License-Identifier: Apache-2.0

package initdb

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"github.com/pgquorum/pgquorum/pgctl/proc"
)

// hook is a file in /docker-entrypoint-initdb.d.
type hook struct {
	path   string
	how    how
	direct bool // an executable script with a #! line
}

type how int

const (
	ignored how = iota
	script
	statements
	gzipped
	xzipped
	zstandard
)

// howTo classifies a file by its suffix.
func howTo(name string) how {
	for _, k := range []struct {
		suffix string
		how    how
	}{{".sh", script}, {".sql", statements}, {".sql.gz", gzipped}, {".sql.xz", xzipped}, {".sql.zst", zstandard}} {
		if strings.HasSuffix(name, k.suffix) {
			return k.how
		}
	}
	return ignored
}

// findHooks lists the init scripts in name order. Many images lack the directory, which is not an error.
func findHooks(dir string) ([]hook, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("find the scripts for the first start: %w", err)
	}
	var all []hook
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") { // a shell's * skips them too, and Kubernetes volumes have some
			continue
		}
		h := hook{path: filepath.Join(dir, e.Name()), how: howTo(e.Name())}
		info, err := os.Stat(h.path)
		switch {
		case err != nil:
			return nil, fmt.Errorf("find the scripts for the first start: %w", err)
		case info.IsDir():
			h.how = ignored
		case h.how == script && info.Mode()&0o111 != 0:
			h.direct, err = interpreted(h.path)
		}
		if err != nil {
			return nil, fmt.Errorf("find the scripts for the first start: %w", err)
		}
		all = append(all, h)
	}
	return all, nil
}

// interpreted reports whether a file begins with #!.
func interpreted(path string) (bool, error) {
	f, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	var head [2]byte
	_, err = io.ReadFull(f, head[:])
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return bytes.Equal(head[:], []byte("#!")), err
}

// hook runs one init script. Its errors name the file.
func (m *maker) hook(ctx context.Context, h hook) error {
	if h.how == ignored {
		fmt.Fprintf(m.Stdout, "pgquorum: ignoring %s\n", h.path)
		return nil
	}
	fmt.Fprintf(m.Stdout, "pgquorum: running %s\n", h.path)
	switch {
	case h.direct:
		return m.run(ctx, h.path, proc.Spec{Path: h.path, Env: m.scripts})
	case h.how == script:
		shell := "/bin/sh"
		if path, err := proc.Lookup("bash", m.scripts); err == nil { // the official image has it, so scripts expect it
			shell = path
		}
		return m.run(ctx, h.path, proc.Spec{Path: shell, Args: []string{h.path}, Env: m.scripts})
	case h.how == statements:
		return m.psql(ctx, h.path, nil, "--dbname", m.db, "-f", h.path)
	}
	f, err := os.Open(h.path)
	if err != nil {
		return fmt.Errorf("read a script for the first start: %w", err)
	}
	defer f.Close()
	text := &unpacked{file: f, how: h.how}
	err = m.psql(ctx, h.path, text, "--dbname", m.db)
	if broken := text.broken(); broken != nil { // psql only saw an early EOF
		return fmt.Errorf("%s: %w", h.path, broken)
	}
	return err
}

// unpacked reads a compressed file, and remembers the first error.
type unpacked struct {
	file io.Reader
	how  how

	mu  sync.Mutex
	r   io.Reader
	err error
}

func (u *unpacked) Read(b []byte) (int, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.r == nil && u.err == nil {
		u.r, u.err = unpack(u.file, u.how)
	}
	if u.err != nil {
		return 0, u.err
	}
	n, err := u.r.Read(b)
	u.err = err
	return n, err
}

func (u *unpacked) broken() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if errors.Is(u.err, io.EOF) {
		return nil
	}
	return u.err
}

func unpack(r io.Reader, h how) (io.Reader, error) {
	switch h {
	case gzipped:
		return gzip.NewReader(r)
	case xzipped:
		return xz.NewReader(r)
	default:
		return zstd.NewReader(r, zstd.WithDecoderConcurrency(1))
	}
}
