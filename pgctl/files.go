// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"path/filepath"
	"sync"

	"github.com/pgquorum/pgquorum/internal/durable"
)

func (p *Postgres) confDir() string              { return filepath.Join(p.opt.StateDir, "pg") }
func (p *Postgres) confFile(name string) string  { return filepath.Join(p.confDir(), name) }
func (p *Postgres) stateFile(name string) string { return filepath.Join(p.opt.StateDir, name) }
func (p *Postgres) dataFile(name string) string  { return filepath.Join(p.opt.DataDir, name) }
func (p *Postgres) serviceFile() string          { return p.confFile("service.conf") }

// fileWriter serializes durable writes, which use a fixed temporary name: an override may be undone while a start
// writes the same file.
type fileWriter struct{ mu sync.Mutex }

// save replaces a file atomically and durably.
func (w *fileWriter) save(path string, data []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return durable.WriteFile(path, data)
}
