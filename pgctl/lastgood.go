// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/confsync"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// lastGood keeps the last version of each configuration file that Postgres has loaded and taken a login with, and falls
// back to it when Postgres fails with a newer one (PROTOCOL 21.6). It goes by what Postgres does, so it needs no list
// of mistakes. The copies are in PGDATA, where clones and backups get them.
//
// lastgood_settings.go and lastgood_rules.go have what differs between the files.
type lastGood struct {
	p *Postgres
	*fallbackState
}

func (p *Postgres) lastGood() lastGood { return lastGood{p, &p.fallback} }

// fallbackState is what lastGood remembers. None of it is durable: each start tries the user's files again.
type fallbackState struct {
	mu       sync.Mutex
	verdicts map[cluster.ConfigFile]fileVerdict
	changed  atomic.Bool // the status does not show the verdicts yet

	// Guarded by configSync.mu.
	started  confsync.Settings // of the running server
	hopeless string            // Settings.Text for which no fallback has helped
	note     string            // what was taken back before this node had a record
}

// fileVerdict is what Postgres has made of a file with its includes.
type fileVerdict struct {
	text string
	use  fileChoice
	why  string // empty for useFile

	unexplained bool // Postgres could not be asked for the cause yet
}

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
		return g.p.dataFile("pgquorum.hba")
	case cluster.FileIdent:
		return g.p.dataFile("pgquorum.ident")
	default:
		return g.p.dataFile("pgquorum.settings")
	}
}

// keep makes a version the last good one.
func (g lastGood) keep(file cluster.ConfigFile, text string) error {
	_, err := writeIfChanged(g.path(file), []byte(text), g.p.writer.save)
	return err
}

// beforeReload gives the user's files another chance. Rules can fail for a passing reason, such as a server's name.
func (g lastGood) beforeReload() {
	if g.forget(ruleFiles...); g.substituteOutdated() {
		g.forget(cluster.FileConf)
	}
}

// suspectError is a failure that the configuration may have caused.
type suspectError struct{ error }

func (e suspectError) Unwrap() error { return e.error }

func isSuspect(err error) bool {
	_, ok := errors.AsType[suspectError](err)
	return ok
}

// start starts Postgres, with the last good versions if need be.
func (g lastGood) start(ctx context.Context, spec StartSpec, kills uint64) error {
	g.forget(cluster.FileConf, cluster.FileHBA, cluster.FileIdent)
	var settings confsync.Settings
	var ident ruleVersion
	err := g.run(ctx, func() error {
		for {
			if !g.p.Running() {
				settings, ident = g.p.configFiles().Settings(), g.rules(cluster.FileIdent, g.p.userSettings)
			}
			if err := g.attemptStart(ctx, spec, kills); !g.blameRules(err, spec.GateClosed) {
				return err
			}
		}
	})
	if g.p.Running() {
		g.afterStart(ctx, settings, ident, err == nil && !g.p.isUnopened())
	}
	return err
}

// attemptStart starts Postgres. One that runs already has refused our login, and gets the files by a reload.
func (g lastGood) attemptStart(ctx context.Context, spec StartSpec, kills uint64) (err error) {
	p := g.p
	before, _ := wal.ReadControl(p.opt.DataDir)
	if s := p.supervisor.current(); s == nil {
		err = p.start(ctx, spec, kills)
	} else if err = g.reload(ctx); err == nil {
		err = p.finishStart(ctx, s, spec.Elected)
	}
	if x, exited := errors.AsType[Exit](err); exited && x.Status.Signal == 0 {
		// With higher limits in the control file, the next start succeeds as it is (PROTOCOL 12.3).
		if after, _ := wal.ReadControl(p.opt.DataDir); maps.Equal(before.Limits, after.Limits) {
			return suspectError{err}
		}
	}
	return suspectLogin(err)
}

// blameRules falls back from rules that may have stopped a start, and reports whether it has.
func (g lastGood) blameRules(failure error, gateClosed bool) bool {
	if sqlState(failure) == codeRejected { // after one bad line Postgres has no map at all, not even ours
		return g.stepBack(g.rules(cluster.FileIdent, g.p.userSettings))
	}
	x, exited := errors.AsType[Exit](failure)
	if !exited || gateClosed || !isSuspect(failure) {
		return false
	}
	// With logging_collector the reason goes to a file, so any rules that never loaded are suspects.
	r := g.rules(cluster.FileHBA, g.p.userSettings)
	named := slices.ContainsFunc(x.Tail, func(line string) bool { return strings.Contains(line, g.p.confFile("pg_hba.conf")) })
	return (named || r.use == useFile && r.flat != g.goodRules(r.file)) && g.stepBack(r)
}

// afterStart notes what a start has proved. settings and ident are what the postmaster has read.
func (g lastGood) afterStart(ctx context.Context, settings confsync.Settings, ident ruleVersion, loggedIn bool) {
	p := g.p
	var err error
	if _, blamed := g.verdict(cluster.FileIdent); loggedIn && !blamed && ident.unreadable == nil && p.opt.OSUser != "" {
		err = g.keep(cluster.FileIdent, ident.flat) // our login has used its map
	}
	if _, blamed := g.verdict(cluster.FileHBA); blamed { // it was only a suspect, and a running server can tell
		g.forget(cluster.FileHBA)
		if loggedIn {
			_, refreshErr := p.RefreshHBA()
			err = errors.Join(err, refreshErr, g.proveRules(ctx, cluster.FileHBA))
		}
	}
	p.config.mu.Lock()
	defer p.config.mu.Unlock()
	if g.started, g.hopeless = settings, ""; g.substitute() != "" {
		good, _ := g.goodSettings()
		g.started = good
	}
	if !loggedIn {
		p.config.last = nil // the next round asks
		return
	}
	p.logConfigFailure(errors.Join(err, g.proveSettings(ctx, settings, true)))
}

// runSingleUser runs a server in single-user mode, as a restore or a rewind does, with the last good settings if need be.
func (g lastGood) runSingleUser(ctx context.Context, server func() (string, error)) (out string, err error) {
	if g.substituteOutdated() {
		g.forget(cluster.FileConf)
	}
	control := g.p.dataFile("global/pg_control")
	err = g.run(ctx, func() (err error) {
		before := stampOf(control)
		out, err = server()
		// Once recovery has begun, the settings have worked, and a repetition could take hours.
		if e, failed := errors.AsType[*toolError](err); failed && e.exit.Signal == 0 && !strings.Contains(out, singlePrompt) && stampOf(control) == before {
			return suspectError{err}
		}
		return err
	})
	return out, err
}

// run calls attempt, and again with older settings while its error is a suspectError.
func (g lastGood) run(ctx context.Context, attempt func() error) error {
	err := attempt()
	if !isSuspect(err) {
		return err
	}
	mu := &g.p.config.mu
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
	server, _, err := g.p.runningGate()
	if err == nil {
		err = g.p.regenerateAndReload()
	}
	if err != nil {
		return err
	}
	return server.AwaitReload(ctx)
}
