// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/durable"
)

func (p *Postgres) confDir() string              { return filepath.Join(p.opt.StateDir, "pg") }
func (p *Postgres) confFile(name string) string  { return filepath.Join(p.confDir(), name) }
func (p *Postgres) stateFile(name string) string { return filepath.Join(p.opt.StateDir, name) }
func (p *Postgres) dataFile(name string) string  { return filepath.Join(p.opt.DataDir, name) }
func (p *Postgres) serviceFile() string          { return p.confFile("service.conf") }

func (p *Postgres) resolveInDataDir(file string) string {
	if strings.HasPrefix(file, "/") {
		return file
	}
	return p.dataFile(file)
}

// fileWriter serializes durable writes, which use a fixed temporary name: an override may be undone while a start
// writes the same file.
type fileWriter struct{ mu sync.Mutex }

// save replaces a file atomically and durably.
func (w *fileWriter) save(path string, data []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return durable.WriteFile(path, data)
}

// writeIfChanged writes a file only if its content changes, and reports whether it did.
func writeIfChanged(path string, data []byte, write func(string, []byte) error) (bool, error) {
	if old, err := os.ReadFile(path); err == nil && string(old) == string(data) {
		return false, nil
	}
	return true, write(path, data)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// fileStamp changes when a file is replaced or written.
type fileStamp struct {
	modified time.Time
	size     int64
}

func stampOf(path string) fileStamp {
	info, err := os.Stat(path)
	if err != nil {
		return fileStamp{}
	}
	return fileStamp{info.ModTime(), info.Size()}
}
