// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fswatch"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/pgctl/server/logfilter"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/perimeter"
)

// A node has two sets of configuration files. The user's are those of a single server, and are kept the same on all
// nodes. Postgres reads generated ones, which add the managed settings, those that failover depends on, and the gate,
// the rules of pg_hba.conf that keep clients out during a promotion. A Manager owns both sets, and falls back to the
// last good files if Postgres fails with the user's.

// Options is what a Manager knows of its node. Fields without a comment are as in pgctl.Options.
type Options struct {
	DataDir, RunDir string
	Dir             string    // for the generated files
	Args            conf.Args // the user's
	Env             []string
	OSUser          string
	StandbyFeedback bool
	Tuned           []guc.Setting
	Tune            func(user map[string]string) []guc.Setting
	Node            cluster.NodeName
	Incarnation     cluster.Incarnation
	ReplUser        string
	ReplTLS         bool
	ReplFrom        []string
	OwnSessions     int // how many sessions pgquorum keeps open
	Log             *slog.Logger
	Ending          *logfilter.Window // open while sessions are terminated

	InPlace *InPlace // nil: the node is not in place

	Perimeter *perimeter.Perimeter // nil: the user's rules alone decide about other machines

	// What changes while the node runs.
	Linked              func() []netip.Addr // the addresses of the members that are connected now
	BorrowedRole        func() string       // a superuser that stands in for our local role, or ""
	Certificate         func() Certificate
	Space               func() (cluster.Space, error)
	Doubt, LoginTimeout func() time.Duration // Doubt is what timeouts grow by on a starved machine

	Save func(path string, data []byte) error // replaces a file atomically and durably
}

// Manager holds the configuration of one server. Its methods may be called from any goroutine. Locks are taken in this
// order, and before those of Save and the Server:
//
//	config.mu, gate.switchMu, managed.writeMu
//
// Every other mutex is a leaf.
type Manager struct {
	Options
	server Server

	userFiles conf.Cache      // user.go
	managed   managedConfig   // managed.go
	gate      gateKeeper      // gate.go
	ownCerts  ownCertificates // tls.go
	config    configSync      // sync.go
	fallback  fallbackState   // lastgood.go
	lacks     recordedLacks   // access.go

	ruleSource conf.Source // of pg_hba.conf, pg_ident.conf and their includes, with the mounts that a gateway has renewed
}

// New returns a Manager, which has written nothing yet.
func New(server Server, opt Options) *Manager {
	return &Manager{Options: opt, server: server, ruleSource: mounts.OfProcess, config: configSync{watched: watchedFiles{events: fswatch.New()}}}
}

// Close stops watching the files.
func (m *Manager) Close() { m.config.watched.events.Close() }

func (m *Manager) running() bool {
	s, _, _ := m.server.State()
	return s.PID != 0
}

func (m *Manager) confFile(name string) string { return filepath.Join(m.Dir, name) }
func (m *Manager) dataFile(name string) string { return filepath.Join(m.DataDir, name) }

// SaveFile durably writes a file among the generated ones, if its content changes.
func (m *Manager) SaveFile(name string, data []byte) error {
	_, err := writeIfChanged(m.confFile(name), data, m.Save)
	return err
}

func (m *Manager) resolveInDataDir(file string) string {
	if strings.HasPrefix(file, "/") {
		return file
	}
	return m.dataFile(file)
}

// writeIfChanged writes a file only if its content changes, and reports whether it did.
func writeIfChanged(path string, data []byte, write func(string, []byte) error) (bool, error) {
	if old, err := os.ReadFile(path); err == nil && string(old) == string(data) {
		return false, nil
	}
	return true, write(path, data)
}
