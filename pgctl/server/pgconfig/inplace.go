// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// On a node in place the user's files are right, whatever they say (PROTOCOL 27.2). No edit is taken back, nothing
// stands in for a file that fails, and there is no gate. Postgres even reads the user's own pg_hba.conf, unless that
// would keep pgquorum out.

// InPlace is the state of the configuration of a node in place.
type InPlace struct {
	Backups bool // they are on
	// SharesSocket: other containers may use the socket. A peer rule would then keep out those that log in with the
	// superuser's password.
	SharesSocket bool

	addsRule atomic.Bool   // Postgres reads the generated pg_hba.conf and pg_ident.conf; only a start changes that
	keepWAL  atomic.Uint64 // bytes
}

// readsUserRules reports whether Postgres reads the user's own pg_hba.conf and pg_ident.conf. p may be nil.
func (p *InPlace) readsUserRules() bool { return p != nil && !p.addsRule.Load() }

// chooseRules decides, before a start, whether pgquorum needs a rule of its own.
func (m *Manager) chooseRules() {
	p, role := m.InPlace, m.BorrowedRole()
	if p == nil {
		return
	}
	mayAdd := role != "" && m.OSUser != "" && !p.SharesSocket
	p.addsRule.Store(mayAdd && !conf.AdmitsOnSocket(conf.Disk{}, m.UserFile(string(cluster.FileHBA)), role, m.OSUser))
}

// FileArgs are the locations of the files that Postgres reads. They are the only settings of ours on its command line,
// because they never change.
func (m *Manager) FileArgs() []string {
	dir, hba, ident := m.DataDir, m.confFile("pg_hba.conf"), m.confFile("pg_ident.conf")
	if m.InPlace.readsUserRules() {
		dir, hba, ident = cmp.Or(m.Args.DataDir, dir), m.Args.HBAFile, m.Args.IdentFile
	}
	args := []string{"-D", dir, "-c", "config_file=" + m.confFile("postgresql.conf")}
	if hba != "" {
		args = append(args, "-c", "hba_file="+hba)
	}
	if ident != "" {
		args = append(args, "-c", "ident_file="+ident)
	}
	return args
}

// corrections returns the overrides that the user's settings need on this node.
func (m *Manager) corrections(user map[string]string) []conf.Correction {
	if m.InPlace == nil {
		return conf.Corrections(user, m.RunDir)
	}
	overriding := map[string]string{}
	auto, _ := m.userFiles.Load(m.dataFile(string(cluster.FileAuto))) // no file, no settings
	maps.Copy(overriding, auto)
	for _, s := range m.Args.Settings {
		overriding[s.Name] = s.Value
	}
	space, _ := m.Space() // without it, the volume counts as a large one
	return conf.CorrectionsInPlace(user, m.RunDir, conf.BackupNeeds{On: m.InPlace.Backups, Disk: space.Size, Overriding: overriding})
}

// mainText renders the generated postgresql.conf.
func (m *Manager) mainText(p conf.MainParams) string {
	if m.InPlace != nil {
		return conf.MainInPlace(p)
	}
	return conf.Main(p)
}

// managedText renders the managed file.
func (m *Manager) managedText(p conf.ManagedParams) (string, error) {
	if m.InPlace != nil {
		return conf.ManagedInPlace(p, m.InPlace.keepWAL.Load()), nil
	}
	return conf.Managed(p)
}

// KeptWAL returns the bytes that KeepWAL was last given.
func (m *Manager) KeptWAL() uint64 { return m.InPlace.keepWAL.Load() }

// KeepWAL has a node in place keep at least so many bytes of WAL, from now on and after its next start.
func (m *Manager) KeepWAL(bytes uint64) error {
	before := m.InPlace.keepWAL.Swap(bytes)
	if before == bytes || !m.running() {
		return nil
	}
	if err := m.regenerateManaged(); err != nil {
		m.InPlace.keepWAL.Store(before)
		return fmt.Errorf("keep wal for the backups: %w", err)
	}
	return m.server.SignalReload()
}

// Attach takes over the configuration of a server that an earlier process of this node has started, with these options.
func (m *Manager) Attach(options []guc.Option) error {
	names := func(setting, file string) bool {
		return slices.ContainsFunc(options, func(o guc.Option) bool { return o.Name == setting && o.Value == m.confFile(file) })
	}
	if !names("config_file", "postgresql.conf") {
		return errors.New("postgres was started without pgquorum: restart the container")
	}
	m.InPlace.addsRule.Store(names("hba_file", "pg_hba.conf"))
	return nil
}

// parseUserRules is parseRules for a server that reads the user's own files. Its views read only those, so the text has
// to be there for a moment. Only a command asks for this, which is about to write that text there anyway.
func (m *Manager) parseUserRules(ctx context.Context, file cluster.ConfigFile, path, text string) (cause string, err error) {
	before, err := os.ReadFile(path)
	if err == nil {
		err = m.Save(path, []byte(text))
	}
	if err != nil {
		return "", fmt.Errorf("%w: %w", confsync.ErrUnchecked, err)
	}
	out, err := m.server.Query(ctx, "SELECT error, line_number FROM "+invalidRules(file))
	if err = errors.Join(err, m.Save(path, before)); err != nil {
		return "", fmt.Errorf("%w: %w", confsync.ErrUnchecked, err)
	}
	if len(out) == 0 {
		return "", nil
	}
	return cmp.Or(out[0][0], invalidOption) + ", in line " + out[0][1], nil
}

// defaultRulePath is where Postgres looks for a file of rules that no setting names.
func (m *Manager) defaultRulePath(file cluster.ConfigFile) string {
	if m.InPlace != nil && m.Args.DataDir != "" { // -D may name a directory that has only the configuration
		return filepath.Join(m.Args.DataDir, string(file))
	}
	return m.dataFile(string(file))
}
