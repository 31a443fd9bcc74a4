// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fswatch"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A mistake in a configuration file often shows only at the next start, when nobody is watching. So a start goes:
//
//  1. Try the user's files, whatever has failed before.
//  2. If the failure is suspect, that is, one that the configuration may have caused, blame the rules (pg_hba.conf and
//     pg_ident.conf) where the signs point to them, and try again with the last good ones.
//  3. Otherwise go back towards the last good settings step by step, and try again after each.
//  4. After a start and a login, keep the files that these have proved as the last good ones.
//
// A verdict says which version of a file Postgres gets. It holds only for the text that it was reached on.
//
// A substitute, or stand-in, is a file of the last good settings that Postgres reads instead of postgresql.conf. It is
// outdated once the user's files change. A round is one pass of the synchronization with the cluster's configuration,
// and the record is what that remembers of the files (sync.go). The flat form of rules has all includes in their
// places.

// lastGood keeps the last version of each configuration file that Postgres has loaded and taken a login with, and falls
// back to it when Postgres fails with a newer one (PROTOCOL 21.6). It goes by what Postgres does, so it needs no list
// of mistakes. The copies are in PGDATA, where clones and backups get them.
//
// lastgood_settings.go and lastgood_rules.go have what differs between the files.
type lastGood struct {
	m *Manager
	*fallbackState
}

func (m *Manager) lastGood() lastGood { return lastGood{m, &m.fallback} }

// fallbackState is what lastGood remembers. None of it is durable: each start tries the user's files again.
type fallbackState struct {
	mu       sync.Mutex
	verdicts map[cluster.ConfigFile]fileVerdict
	changed  atomic.Bool // the status does not show the verdicts yet

	// Guarded by configSync.mu.
	started  confsync.Settings // of the running server
	hopeless string            // Settings.Text for which no fallback has helped
	note     string            // what was taken back and is not in the record yet
}

// fileVerdict is what Postgres has made of a file with its includes.
type fileVerdict struct {
	text string // what was judged
	use  fileChoice
	why  string // empty for useFile

	standIn *confsync.Settings // of postgresql.conf: what Postgres reads instead

	unexplained bool // Postgres could not be asked for the cause yet
}

// fileChoice is the version of a file that Postgres gets. Each is the fallback for the one before it.
type fileChoice int

const (
	useFile fileChoice = iota
	useLastGood
	useNothing // the last good rules fail too, as after a major upgrade
)

func (f *fallbackState) verdict(file cluster.ConfigFile) (v fileVerdict, known bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	v, known = f.verdicts[file]
	return v, known
}

func (f *fallbackState) setVerdict(file cluster.ConfigFile, v fileVerdict) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.verdicts == nil {
		f.verdicts = map[cluster.ConfigFile]fileVerdict{}
	}
	f.verdicts[file] = v
	f.changed.Store(true)
}

func (f *fallbackState) forget(files ...cluster.ConfigFile) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, file := range files {
		delete(f.verdicts, file)
	}
}

// path is where the last good version of a file is.
func (g lastGood) path(file cluster.ConfigFile) string {
	switch file {
	case cluster.FileHBA:
		return g.m.dataFile(confsync.GoodHBAFile)
	case cluster.FileIdent:
		return g.m.dataFile(confsync.GoodIdentFile)
	default:
		return g.m.dataFile(confsync.GoodSettingsFile)
	}
}

// keep makes a version the last good one.
func (g lastGood) keep(file cluster.ConfigFile, text string) error {
	_, err := writeIfChanged(g.path(file), []byte(text), g.m.Save)
	return err
}

// beforeReload gives the user's files another chance. Rules can fail for a passing reason, such as a server's name.
func (g lastGood) beforeReload() {
	g.forget(cluster.FileHBA)
	if pgmajors.IdentView.In(g.m.server.Major()) { // otherwise only a start could find the error again
		g.forget(cluster.FileIdent)
	}
	if g.substituteOutdated() {
		g.forget(cluster.FileConf)
	}
}

// suspectError is a failure that the configuration may have caused.
type suspectError struct{ error }

func (e suspectError) Unwrap() error { return e.error }

// Suspect marks the error of an Attempt as one that the configuration may have caused.
func Suspect(err error) error { return suspectError{err} }

func isSuspect(err error) bool {
	_, ok := errors.AsType[suspectError](err)
	return ok
}

// Attempt starts Postgres once. One that runs already has refused our login: Attempt then calls reload, and waits again.
type Attempt func(reload func(context.Context) error) error

// Start starts Postgres with the cluster's configuration, or with the last good one if need be.
func (m *Manager) Start(ctx context.Context, gateClosed bool, attempt Attempt) error {
	m.syncBeforeStart(ctx)
	err := m.lastGood().start(ctx, gateClosed, attempt)
	if err == nil {
		m.recordStart()
	}
	return err
}

func (g lastGood) start(ctx context.Context, gateClosed bool, attempt Attempt) error {
	if g.m.InPlace != nil {
		return attempt(g.reload)
	}
	g.forget(cluster.FileConf, cluster.FileHBA, cluster.FileIdent)
	var settings confsync.Settings
	var ident ruleVersion
	err := g.run(ctx, func() error {
		for {
			if !g.m.running() {
				settings, ident = g.m.configFiles().Settings(), g.rules(cluster.FileIdent, g.m.UserSettings)
			}
			if err := g.attemptStart(attempt); !g.blameRules(err, gateClosed) {
				return err
			}
		}
	})
	if g.m.running() {
		// An unopened server takes no login before its promotion, so its start proves less.
		g.afterStart(ctx, settings, ident, err == nil && !g.m.server.Unopened())
	}
	return err
}

// attemptStart marks the failures of an attempt that are suspect.
func (g lastGood) attemptStart(attempt Attempt) error {
	m := g.m
	before, _ := wal.ReadControl(m.DataDir)
	err := attempt(g.reload)
	if x, exited := errors.AsType[ExitError](err); exited && !x.Killed {
		// With higher limits in the control file, the next start succeeds as it is (PROTOCOL 12.3).
		if after, _ := wal.ReadControl(m.DataDir); maps.Equal(before.Limits, after.Limits) {
			return suspectError{err}
		}
	}
	return suspectLogin(err)
}

// blameRules falls back from rules that may have stopped a start, and reports whether it has.
func (g lastGood) blameRules(failure error, gateClosed bool) bool {
	if sqlState(failure) == codeRejected { // after one bad line Postgres has no map at all, not even ours
		return g.stepBack(g.rules(cluster.FileIdent, g.m.UserSettings))
	}
	x, exited := errors.AsType[ExitError](failure)
	// With a closed gate, which keeps all clients out, the generated pg_hba.conf has none of the user's rules.
	if !exited || gateClosed || !isSuspect(failure) {
		return false
	}
	// With logging_collector the reason goes to a file, so any rules that never loaded are suspects.
	r := g.rules(cluster.FileHBA, g.m.UserSettings)
	named := slices.ContainsFunc(x.Tail, func(line string) bool { return strings.Contains(line, g.m.confFile("pg_hba.conf")) })
	return (named || (r.use == useFile && r.flat != g.goodRules(r.file))) && g.stepBack(r)
}

// afterStart notes what a start has proved. settings and ident are what the postmaster has read.
func (g lastGood) afterStart(ctx context.Context, settings confsync.Settings, ident ruleVersion, loggedIn bool) {
	m := g.m
	var err error
	if _, blamed := g.verdict(cluster.FileIdent); loggedIn && !blamed && ident.unreadable == nil && m.OSUser != "" {
		err = g.keep(cluster.FileIdent, ident.flat) // our login has used its map
	}
	if _, blamed := g.verdict(cluster.FileHBA); blamed { // it was only a suspect, and a running server can tell
		g.forget(cluster.FileHBA)
		if loggedIn {
			_, refreshErr := m.RefreshHBA()
			err = errors.Join(err, refreshErr, g.proveRules(ctx, cluster.FileHBA))
		}
	}
	m.config.mu.Lock()
	defer m.config.mu.Unlock()
	g.started, g.hopeless = settings, ""
	if v, rejected := g.verdict(cluster.FileConf); rejected {
		g.started = *v.standIn
	}
	if !loggedIn {
		m.config.last = nil // the next round asks
		return
	}
	m.logConfigFailure(errors.Join(err, g.proveSettings(ctx, settings, true)))
}

// RunSingleUser runs a server in single-user mode, as a restore or a rewind does, with the last good settings if need be.
// server reports whether it has failed by itself, before its first prompt.
func (m *Manager) RunSingleUser(ctx context.Context, server func() (refused bool, err error)) error {
	g := m.lastGood()
	if g.substituteOutdated() {
		g.forget(cluster.FileConf)
	}
	control := g.m.dataFile("global/pg_control")
	return g.run(ctx, func() error {
		before := fswatch.StampOf(control)
		refused, err := server()
		// Once recovery has begun, the settings have worked, and a repetition could take hours.
		if refused && fswatch.StampOf(control) == before {
			return suspectError{err}
		}
		return err
	})
}

// run calls attempt, and again with older settings while its error is a suspectError.
func (g lastGood) run(ctx context.Context, attempt func() error) error {
	err := attempt()
	if !isSuspect(err) || g.m.InPlace != nil {
		return err
	}
	mu := &g.m.config.mu
	mu.Lock()
	defer mu.Unlock()
	return g.fallBack(ctx, err, func() error {
		mu.Unlock() // recovery may take long, and commands must work meanwhile
		defer mu.Lock()
		return attempt()
	})
}

// reload generates all files, and waits until the postmaster has read them. It needs no login.
func (g lastGood) reload(ctx context.Context) error {
	server, _, err := g.m.server.Gate()
	if err == nil {
		err = g.m.regenerateAndReload()
	}
	if err != nil {
		return err
	}
	return server.AwaitReload(ctx)
}
