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

	"github.com/pgquorum/pgquorum/internal/proc"
)

// initScript is a file in /docker-entrypoint-initdb.d.
type initScript struct {
	path       string
	kind       scriptKind
	executable bool // an executable script with a #! line
}

type scriptKind int

const (
	kindIgnored scriptKind = iota
	kindShell
	kindSQL
	kindGzip
	kindXZ
	kindZstd
)

// kindOf classifies a file by its suffix.
func kindOf(name string) scriptKind {
	for _, k := range []struct {
		suffix string
		how    scriptKind
	}{{".sh", kindShell}, {".sql", kindSQL}, {".sql.gz", kindGzip}, {".sql.xz", kindXZ}, {".sql.zst", kindZstd}} {
		if strings.HasSuffix(name, k.suffix) {
			return k.how
		}
	}
	return kindIgnored
}

// findInitScripts lists the init scripts in name order. Many images lack the directory, which is not an error.
func findInitScripts(dir string) ([]initScript, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list init scripts: %w", err)
	}
	var all []initScript
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") { // a shell's * skips them too, and Kubernetes volumes have some
			continue
		}
		h := initScript{path: filepath.Join(dir, e.Name()), kind: kindOf(e.Name())}
		info, err := os.Stat(h.path)
		switch {
		case err != nil:
			return nil, fmt.Errorf("list init scripts: %w", err)
		case info.IsDir():
			h.kind = kindIgnored
		case h.kind == kindShell && info.Mode()&0o111 != 0:
			h.executable, err = hasShebang(h.path)
		}
		if err != nil {
			return nil, fmt.Errorf("list init scripts: %w", err)
		}
		all = append(all, h)
	}
	return all, nil
}

// hasShebang reports whether a file begins with #!.
func hasShebang(path string) (bool, error) {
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

// runInitScript runs one init script. Its errors name the file.
func (m *initializer) runInitScript(ctx context.Context, h initScript) error {
	if h.kind == kindIgnored {
		fmt.Fprintf(m.Stdout, "pgquorum: ignoring %s\n", h.path)
		return nil
	}
	fmt.Fprintf(m.Stdout, "pgquorum: running %s\n", h.path)
	switch {
	case h.executable:
		return m.run(ctx, h.path, proc.Spec{Path: h.path, Env: m.scriptEnv})
	case h.kind == kindShell:
		shell := "/bin/sh"
		if path, err := proc.Lookup("bash", m.scriptEnv); err == nil { // the official image has it, so scripts expect it
			shell = path
		}
		return m.run(ctx, h.path, proc.Spec{Path: shell, Args: []string{h.path}, Env: m.scriptEnv})
	case h.kind == kindSQL:
		return m.psql(ctx, h.path, nil, "--dbname", m.db, "-f", h.path)
	}
	f, err := os.Open(h.path)
	if err != nil {
		return fmt.Errorf("read init script: %w", err)
	}
	defer f.Close()
	text := &decompressor{file: f, kind: h.kind}
	err = m.psql(ctx, h.path, text, "--dbname", m.db)
	if broken := text.readErr(); broken != nil { // psql only saw an early EOF
		return fmt.Errorf("%s: %w", h.path, broken)
	}
	return err
}

// decompressor reads a compressed file, and remembers the first error.
type decompressor struct {
	file io.Reader
	kind scriptKind

	mu  sync.Mutex
	r   io.Reader
	err error
}

func (u *decompressor) Read(b []byte) (int, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.r == nil && u.err == nil {
		u.r, u.err = decompress(u.file, u.kind)
	}
	if u.err != nil {
		return 0, u.err
	}
	n, err := u.r.Read(b)
	u.err = err
	return n, err
}

func (u *decompressor) readErr() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if errors.Is(u.err, io.EOF) {
		return nil
	}
	return u.err
}

func decompress(r io.Reader, h scriptKind) (io.Reader, error) {
	switch h {
	case kindGzip:
		return gzip.NewReader(r)
	case kindXZ:
		return xz.NewReader(r)
	default:
		return zstd.NewReader(r, zstd.WithDecoderConcurrency(1))
	}
}
