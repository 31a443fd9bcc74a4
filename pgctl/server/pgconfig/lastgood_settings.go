// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// A bad setting can keep Postgres from starting, from reloading, or from taking logins. This file stores the settings
// that are proven to work, and returns to them after a suspect failure: one that a setting may have caused
// (PROTOCOL 21.6.a). It keeps two versions, because a reload survives some values that a start does not: the loaded
// settings have taken a login, and the started ones have also been through a start.
//
// The way back edits the user's files, a few settings at a time, and undoes each step that does not help. If edits
// cannot help, as with a mounted file, a substitute with all the proven values stands in for postgresql.conf until the
// user's files change. Edits are entered in the record, the node's memory of its files, by which the synchronization
// with the cluster (syncRunning, whose passes are rounds) tells what a user has changed. Each round merges those
// changes with the cluster's version of the configuration.

func readJSON(path string, into any) bool {
	text, err := os.ReadFile(path)
	return err == nil && json.Unmarshal(text, into) == nil
}

// provenSettings is the content of pgquorum.settings.
type provenSettings struct {
	// The last with which a client could log in, perhaps only after a reload. They give up least, so a fallback tries them first.
	confsync.Settings
	// The last with which Postgres has also started. Older releases stored none.
	Started *confsync.Settings `json:"started,omitempty"`
}

// loadedSettings returns the last settings that worked in a running server.
func (g lastGood) loadedSettings() (loaded confsync.Settings, ok bool) {
	if readJSON(g.path(cluster.FileConf), &loaded) {
		return loaded, true
	}
	return g.startedSettings()
}

// startedSettings returns the last good settings. Data and backups of older releases have only the replicated ones.
func (g lastGood) startedSettings() (started confsync.Settings, ok bool) {
	var proven provenSettings
	if readJSON(g.path(cluster.FileConf), &proven) && proven.Started != nil {
		return *proven.Started, true
	}
	var r confsync.Record
	if !readJSON(g.m.dataFile(datadir.ConfigRecordFile), &r) || r.Started == nil {
		return started, false
	}
	return g.m.configFiles().Settings().WithReplicated(r.Started), true
}

const substituteFile = "last-good.conf"

// substitute is the file that Postgres reads instead of the user's postgresql.conf, or "".
func (g lastGood) substitute() string {
	if _, rejected := g.verdict(cluster.FileConf); rejected {
		return g.m.confFile(substituteFile)
	}
	return ""
}

func (g lastGood) substituteOutdated() bool {
	v, rejected := g.verdict(cluster.FileConf)
	return rejected && v.text != g.m.configFiles().Settings().Text
}

// useSubstitute replaces postgresql.conf for as long as the settings files have this text.
func (g lastGood) useSubstitute(good confsync.Settings, text, why string) error {
	g.m.managed.writeMu.Lock()
	defer g.m.managed.writeMu.Unlock()
	if err := durable.Replace(g.m.confFile(substituteFile), []byte(good.ConfText())); err != nil {
		return err
	}
	g.setVerdict(cluster.FileConf, fileVerdict{text: text, use: useLastGood, why: why, standIn: &good})
	return nil
}

// describeInvalid is ConfigStatus.Invalid, given the result of the last check of the files.
func (g lastGood) describeInvalid(checked string) string {
	if v, rejected := g.verdict(cluster.FileConf); rejected {
		return cmp.Or(checked, v.why) + "; the last good settings apply"
	}
	return checked
}

// unblockReload falls back if Postgres rejects its files as a whole, since it then ignores the managed settings too. It
// reports whether it has. A promotion calls it, so it does not wait for configSync.mu.
func (g lastGood) unblockReload(ctx context.Context) bool {
	if g.substitute() != "" {
		return false
	}
	now := g.m.configFiles().Settings()
	good, ok := g.loadedSettings()
	if !ok || !g.m.rejectsFiles(ctx) || g.useSubstitute(good, now.Text, "Postgres cannot reload them") != nil {
		return false
	}
	g.m.Log.Warn("postgres cannot reload its configuration files: the last good settings apply")
	return g.reload(ctx) == nil
}

// afterRound follows a round of syncRunning in which something has changed.
// Setting c.last to nil makes another round due. c.unread means that Postgres has not reloaded since the last edit, and
// c.invalid is the error that a check has found in the files.
func (g lastGood) afterRound(ctx context.Context, allChecked bool) error {
	c := &g.m.config
	if g.substituteOutdated() {
		c.last = nil
		return g.m.reloadAndWait(ctx)
	}
	now := g.m.configFiles().Settings()
	// A login proves nothing about files that Postgres has not loaded.
	if c.unread || c.watched.userChanged() || (c.invalid != "" && g.unblockReload(ctx)) {
		return nil
	}
	return g.proveSettings(ctx, now, allChecked && c.invalid == "")
}

// proveSettings logs in like a client to a server that has loaded these settings, and falls back if that fails.
// Otherwise they are kept as proven, provided that all are valid: a reload skips the others. The caller holds
// configSync.mu.
func (g lastGood) proveSettings(ctx context.Context, loaded confsync.Settings, valid bool) error {
	var proven provenSettings
	byStart := loaded.Same(g.started) // the running server has started with these very settings
	knownLoaded := readJSON(g.path(cluster.FileConf), &proven) && loaded.Same(proven.Settings)
	knownStarted := proven.Started != nil && loaded.Same(*proven.Started)
	if knownLoaded && (knownStarted || !byStart) {
		return nil
	}
	login := func() error { return g.loginAsClient(ctx, g.m.UserSettings()) }
	err := login()
	if isSuspect(err) {
		if err = g.fallBack(ctx, err, func() error { return cmp.Or(g.reload(ctx), login()) }); err == nil {
			g.m.config.last = nil // the next round proves what has resulted
		}
		return err
	}
	// Nothing is proven if a line or a file cannot be read (Broken), or if Postgres runs on the substitute.
	if err != nil || !valid || loaded.Broken || g.substitute() != "" {
		return err
	}
	var needRestart [][]string
	if !byStart {
		ctx, cancel := context.WithTimeout(ctx, g.m.LoginTimeout())
		defer cancel()
		// The rules that hba_file and ident_file name are copied at once.
		out, err := g.m.server.Query(ctx, "SELECT lower(name) FROM pg_settings WHERE context = 'postmaster' AND name NOT IN ('hba_file', 'ident_file')")
		if err != nil {
			return err
		}
		needRestart = out
	}
	// Those that need a restart are not in effect yet, so they are stored with the values of the last start.
	loaded = loaded.InEffect(g.started, func(name string) bool {
		return slices.ContainsFunc(needRestart, func(r []string) bool { return r[0] == name })
	})
	proven.Settings = loaded
	if byStart {
		proven.Started = &loaded
	}
	text, _ := json.Marshal(proven) // strings: it cannot fail
	return g.keep(cluster.FileConf, string(text))
}

// suspectLogin marks the error of a login, unless that has to do with load, recovery, our role or one database.
func suspectLogin(err error) error {
	if code := sqlState(err); bySetting(code) && code != codeNoConnections {
		return suspectError{err}
	}
	return err
}

// bySetting reports whether an SQLSTATE is of a class that a setting can cause. The others are connection exception,
// invalid authorization, invalid catalog name, transaction rollback, insufficient resources and operator intervention.
func bySetting(code string) bool {
	return len(code) == 5 && !slices.Contains([]string{"08", "28", "3D", "40", "53", "57"}, code[:2])
}

// loginAsClient logs in with the user's values of the settings that our sessions override. It runs no statement with them.
func (g lastGood) loginAsClient(ctx context.Context, user map[string]string) error {
	ctx, cancel := context.WithTimeout(ctx, g.m.LoginTimeout())
	defer cancel()
	s, err := g.m.server.Connect(ctx, Login{})
	if err != nil {
		return suspectLogin(err)
	}
	out, err := s.Query(ctx, "SELECT current_database()")
	s.Close()
	if err != nil {
		return err
	}
	if s, err = g.m.server.Connect(ctx, Login{Database: out[0][0], Settings: g.clientSettings(user)}); err == nil {
		s.Close()
	} else if bySetting(sqlState(err)) {
		return suspectError{errors.New("no client could log in: " + serverMessage(err))}
	}
	return err
}

// clientSettings are those of the user's values that loginAsClient tries.
func (g lastGood) clientSettings(user map[string]string) map[string]string {
	theirs := map[string]string{}
	for name := range g.m.server.PinnedSettings() {
		// These would run the code of a database's owner, or make the result depend on the load.
		pinned := name == "search_path" || name == "event_triggers" || strings.HasSuffix(name, "_timeout") || guc.IsManaged(name)
		if value, set := user[strings.ToLower(name)]; set && !pinned {
			theirs[name] = value
		}
	}
	return theirs
}

// fallBack goes back towards the last good settings until attempt no longer fails with a suspectError. If nothing helps,
// they were not the cause, and the files stay as they were. The caller holds configSync.mu.
func (g lastGood) fallBack(ctx context.Context, failure error, attempt func() error) error {
	m := g.m
	files := m.configFiles()
	now := files.Settings()
	good, ok := g.loadedSettings()
	// hopeless is the text of the settings for which all steps have already failed.
	if !ok || now.Text == g.hopeless {
		return failure
	}
	why := failure.Error()
	if x, exited := errors.AsType[ExitError](failure); exited {
		why = cmp.Or(x.Reason, why)
	}
	for _, step := range g.waysBack(ctx, files, good, why) {
		undo, err := g.take(step.Fallback, step.to, why)
		if err != nil { // the next step may not need that file
			failure = errors.Join(failure, err)
			continue
		}
		if err = attempt(); isSuspect(err) || (err != nil && !m.running()) {
			if undoErr := undo(); undoErr != nil || !isSuspect(err) {
				return errors.Join(err, undoErr)
			}
			continue
		}
		if len(step.Edits) > 0 || step.Substitute {
			m.Log.Warn("postgres failed with changed settings: the last good ones apply on this node", "names", step.Edits.Names(), "whole_file", step.Substitute, "reason", why)
		}
		return err
	}
	g.hopeless = now.Text
	if m.running() {
		return errors.Join(failure, g.reload(ctx))
	}
	return failure
}

// wayBack is a step towards some proven settings.
type wayBack struct {
	confsync.Fallback
	to confsync.Settings
}

// waysBack lists the steps towards the loaded settings and, if Postgres does not start, on to those of its last start.
func (g lastGood) waysBack(ctx context.Context, files *confsync.Files, loaded confsync.Settings, why string) (ways []wayBack) {
	now, running := files.Settings(), g.m.running()
	needsRestart := sync.OnceValue(func() func(string) bool { return g.m.restartOnlyNames(ctx) })
	// If Postgres does not start, the likely settings are those that need a restart. If it runs, they are the others.
	for _, step := range now.Fallbacks(loaded, files.Mounted(), func(name string) bool { return needsRestart()(name) != running }) {
		ways = append(ways, wayBack{step, loaded})
	}
	started, ok := g.startedSettings()
	if running || !ok || started.Same(loaded) {
		return ways
	}
	if len(ways) == 0 { // one more start as it is: a passing failure must not cost settings that have worked for months
		ways = append(ways, wayBack{to: loaded})
	}
	for _, step := range now.Fallbacks(started, files.Mounted(), func(name string) bool { return opensFiles(name) || strings.Contains(why, name) }) {
		ways = append(ways, wayBack{step, started})
	}
	return ways
}

// opensFiles reports whether a setting is one of those whose failure a reload survives, because the old files stay in use.
func opensFiles(name string) bool {
	return strings.HasPrefix(name, "ssl") || slices.Contains([]string{"log_directory", "log_filename", "log_destination"}, name)
}

// take carries out a step. The record learns of it, or the next merge would take it for the user's edit.
func (g lastGood) take(step confsync.Fallback, good confsync.Settings, why string) (undo func() error, err error) {
	m := g.m
	record, err := m.loadConfigRecord()
	if err != nil {
		return nil, err
	}
	files := m.configFiles()
	before, substituted, note := files.Settings().Shared, g.substitute() != "", g.note
	files.Repair(good.Shared)
	if len(step.Edits) > 0 {
		err = files.Apply(step.Edits, true)
	}
	ours, original := maps.Clone(files.Changed), map[string]string{}
	for path := range ours {
		text, _ := os.ReadFile(path) // only postgresql.auto.conf can be missing
		original[path] = string(text)
	}
	// A record with another incarnation, the id of a node's volume, has come with a clone. Without a record of our
	// own, g.note remembers what was taken back and why, and the next round enters that in the record as a refusal.
	// Shared settings are those in files that pgquorum may edit.
	recorded := record != nil && record.Node == m.Incarnation
	m.config.refusedAt = time.Now() // when the record's refusal was logged, which fallBack does
	switch {
	case err != nil:
	case recorded:
		err = m.commitConfig(nil, record.TakenBack(step.Edits, why), files, step.Edits)
	default:
		err = m.writeUserFiles(files)
		if len(step.Edits) > 0 {
			g.note = strings.Join(step.Edits.Names(), ", ") + ": " + why
		}
	}
	if err == nil && step.Substitute {
		err = g.useSubstitute(good, files.Settings().Text, why)
	}
	return func() error {
		g.note = note
		if !substituted {
			g.forget(cluster.FileConf)
		}
		back := before.With(step.Edits).EditsTo(before) // the inverse: from the edited settings to the earlier ones
		if err := files.Undo(ours, original, back); err != nil || !recorded {
			return cmp.Or(err, m.writeUserFiles(files))
		}
		return m.commitConfig(nil, *record, files, back)
	}, err
}

// repair takes back, in memory, the mistakes that a merge does not see: syntax errors, and settings that are not
// replicated. It describes the last one.
func (g lastGood) repair(ctx context.Context, files *confsync.Files, record *confsync.Record) (refused string) {
	good, ok := g.loadedSettings()
	if record != nil {
		// Seen has the values of the files that the last round has accepted.
		good = good.WithReplicated(record.Seen)
	}
	for _, l := range files.Repair(good.Shared) {
		refused = fmt.Sprintf("line %d of %s: syntax error", l.Number, l.Path)
	}
	back := files.Settings().UnreplicatedEditsTo(good)
	maps.DeleteFunc(back, func(k cluster.ConfigKey, _ *string) bool { return !files.Shared(files.Paths[k.File()]) })
	check := func(edits cluster.ConfigEdits) error {
		with := files.Copy()
		return cmp.Or(with.Apply(edits, false), g.m.checkConfig(ctx, with, record.Seen, nil))
	}
	// Go on only if the files fail as they are, and pass with all of those settings taken back.
	if !ok || record == nil || len(back) == 0 || check(nil) == nil || check(back) != nil {
		return refused
	}
	// A setting is at fault if taking back all the others is not enough.
	for _, k := range slices.Sorted(maps.Keys(back)) {
		others := maps.Clone(back)
		delete(others, k)
		if err := check(others); err != nil && !errors.Is(err, confsync.ErrUnchecked) && files.Apply(cluster.ConfigEdits{k: back[k]}, true) == nil {
			refused = k.Name() + ": " + err.Error()
		}
	}
	return refused
}
