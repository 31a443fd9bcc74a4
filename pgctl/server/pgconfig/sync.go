// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/fswatch"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// The cluster's configuration is a numbered version in raft, and each node has it in its ordinary files, which users
// may edit at any time. The record, a file in the data directory, has the version and the values that the node has last
// seen, so any other difference is a user's edit. A round, before each start and whenever something has changed, is:
//
//  1. Read the record and the files, and find out whether Postgres has reloaded since the last edit.
//  2. Call confsync.Merge, which decides what to write, which bad edits to take back, and what the primary proposes as
//     the next version. A value that Postgres refuses on this node is held: it is not written here.
//  3. Store the record and the files, in an order that survives a crash (commitConfig), and reload.
//  4. Update the status. The agent, which is the node's state machine, sends it and the proposal to the cluster.
//
// In the record, Base is the cluster's configuration at that version, Seen the accepted values of the files, and
// Refused the last edit that was taken back. Node is the incarnation that wrote it: a record with
// another has come with a clone. m.fallback is the state of the return to the last good files (lastgood.go).

// configSync keeps the user's configuration files in step with the cluster's configuration (PROTOCOL 21).
type configSync struct {
	cluster atomic.Pointer[confsync.Cluster] // nil: the files are left alone
	undone  atomic.Pointer[string]           // what UndoOverrides has taken back, for the next round

	mu       sync.Mutex
	record   confsync.Record
	retried  bool              // held values were tried again since PID 1 started
	last     *confsync.Cluster // what the last round saw; nil: the next one is due
	watched  watchedFiles      // what it read
	unread   bool              // Postgres has not reloaded since the last change of a file
	loaded   string            // pg_conf_load_time when that was noticed
	probed   bool              // Postgres was asked whether it would reject them
	retryAt  time.Time         // of a round that failed or could not ask Postgres; zero: none is needed
	invalid  string            // see cluster.ConfigStatus
	failures int               // consecutive rounds that failed
	failing  bool              // no round has been completed since one failed

	renewedAt time.Time // when Postgres started, or the verdict on its files last expired
	refusedAt time.Time // when the refusal in the record was logged

	checker configChecker   // check.go
	running runningSettings // status.go
	status  *cluster.ConfigStatus
}

// configRetry is how soon a round is repeated if Postgres could not be asked, or would not start.
const configRetry = 2 * time.Second

// refusalExpired reports whether the status has shown an edit that was taken back for long enough.
func (c *configSync) refusalExpired() bool {
	return c.record.Refused != "" && time.Since(c.refusedAt) > time.Hour
}

// refusalOutdated reports whether a record has the refusal of an earlier run of PID 1, or one that a later change has
// followed. The good lines of the same edit make a version too, but at once.
func (c *configSync) refusalOutdated(old *confsync.Record, now confsync.Record) bool {
	return old != nil && old.Refused == now.Refused && (!c.retried || (now.Version > old.Version && time.Since(c.refusedAt) > 10*time.Second))
}

// SetCluster passes on the replicated state, and reports whether that concerns the files.
func (m *Manager) SetCluster(c confsync.Cluster) (changed bool) {
	if old := m.config.cluster.Load(); old != nil && old.Primary == c.Primary && old.OwnIncludes == c.OwnIncludes && old.Current.Version == c.Current.Version && old.Current.ID == c.Current.ID {
		return false
	}
	m.config.cluster.Store(&c)
	return true
}

// Sync takes up edits of the files, and writes the cluster's configuration into them. It returns the node's
// status, nil if there is none yet, and the change to propose. Call it several times a second: unless something has
// changed, it costs one system call.
func (m *Manager) Sync(ctx context.Context) (*cluster.ConfigStatus, *cluster.ChangeConfig) {
	c := &m.config
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.status
	if s, started, stopping := m.server.State(); started && !stopping && c.cluster.Load() != nil {
		err := m.syncRunning(ctx, s, nil)
		m.logConfigFailure(err)
		c.failing = c.failing || err != nil
	} else {
		c.failing = false
	}
	if c.status != nil && c.status.Failing != c.failing {
		c.status = new(*c.status) // the agent has the old one
		c.status.Failing = c.failing
	}
	// The agent takes a new status for that of the server that it started last (PROTOCOL 22.2).
	if c.status != nil && c.status != before {
		s, started, _ := m.server.State()
		// So a status that describes an earlier server is marked as not final.
		c.status.Unsent = c.status.Unsent || !started || s != c.running.server
	}
	return c.status, c.record.Proposal
}

// DropOwn gives up this node's own values of the named settings and files, or of all, for the cluster's.
func (m *Manager) DropOwn(ctx context.Context, names []string) error {
	return m.syncNow(ctx, func(k cluster.ConfigKey) bool { return len(names) == 0 || slices.Contains(names, k.Name()) })
}

// ReloadAndSync reloads Postgres, and returns when edits of its files have been taken up.
func (m *Manager) ReloadAndSync(ctx context.Context) error {
	if err := m.reloadAndWait(ctx); err != nil {
		return err
	}
	return m.syncNow(ctx, nil)
}

func (m *Manager) syncNow(ctx context.Context, drop func(cluster.ConfigKey) bool) error {
	c := &m.config
	c.mu.Lock()
	defer c.mu.Unlock()
	s, started, _ := m.server.State()
	if !started || c.cluster.Load() == nil {
		return ErrNotRunning
	}
	c.last, c.running.checked = nil, false
	return m.syncRunning(ctx, s, drop)
}

func (m *Manager) logConfigFailure(err error) {
	c := &m.config
	if err == nil {
		return
	}
	c.retryAt = time.Now().Add(configRetry)
	c.failures++
	if c.failures == 3 { // one is normal while Postgres stops
		m.Log.Warn("the configuration files cannot be synchronized with the cluster's", "err", err)
	}
}

// syncRunning is one round while Postgres runs.
func (m *Manager) syncRunning(ctx context.Context, s Postmaster, drop func(cluster.ConfigKey) bool) error {
	c := &m.config
	// Setting c.last to nil makes a merge due: to report an undone ALTER SYSTEM, and to check the settings again from
	// time to time, since the files that they name may have gone.
	if why := c.undone.Swap(nil); why != nil {
		m.fallback.note, c.refusedAt, c.last = *why, time.Now(), nil
	}
	if time.Since(c.renewedAt) >= recheckInterval {
		c.renewedAt, c.running.checked, c.last = time.Now(), false, nil
	}
	unchanged := c.watched.unchanged()
	if !unchanged && c.watched.generatedChanged() {
		if err := m.importGenerated(ctx); err != nil {
			return err
		}
	}
	edited := !unchanged && c.watched.userChanged()
	due := edited || c.last != c.cluster.Load() || c.refusalExpired() || (!c.retryAt.IsZero() && time.Now().After(c.retryAt))
	if edited || c.unread {
		reloaded, err := m.noticeReload(ctx, edited)
		if err != nil {
			return err
		}
		due = due || reloaded
	}
	if due {
		if err := m.mergeAndReload(ctx, drop); err != nil {
			m.updateConfigStatus()
			return err
		}
	}
	m.calibrateCheck(ctx, s)
	if judged := m.fallback.changed.Swap(false); !due && !judged && !m.runningSettingsStale(s) {
		return nil
	}
	err := m.readRunningSettings(ctx, s)
	c.failing = c.failing && err != nil
	m.updateConfigStatus()
	return err
}

func (m *Manager) mergeAndReload(ctx context.Context, drop func(cluster.ConfigKey) bool) error {
	plan, err := m.mergeConfig(ctx, !m.config.unread, drop)
	if err == nil && plan.Reload {
		err = m.reloadAndWait(ctx)
	}
	if err == nil && m.InPlace == nil { // a login that is blocked must not hold up the status
		m.logConfigFailure(m.lastGood().afterRound(ctx, !plan.Again))
	}
	return err
}

// noticeReload finds out whether Postgres has read the files since they last changed. Files that it would reject as
// a whole count as read: it does not record such a reload, and they would keep the managed settings from changing.
func (m *Manager) noticeReload(ctx context.Context, edited bool) (bool, error) {
	c := &m.config
	loaded, at, err := m.configLoadTime(ctx)
	if err != nil {
		return false, err
	}
	if edited {
		c.loaded, c.probed = loaded, false
	}
	c.unread = loaded == c.loaded && at.Before(c.watched.lastChange()) // the comparison of times fails if the clock was set back
	if c.unread && !edited && !c.probed {                              // not while a file may be half written
		c.probed, c.unread = true, !m.rejectsFiles(ctx)
	}
	return !c.unread, nil
}

// mergeConfig merges the files with the cluster's configuration, and writes the result.
func (m *Manager) mergeConfig(ctx context.Context, reloaded bool, drop func(cluster.ConfigKey) bool) (confsync.Plan, error) {
	c := &m.config
	c.last, c.retryAt, c.checker.verdicts = c.cluster.Load(), time.Time{}, nil
	old, err := m.loadConfigRecord()
	if err = errors.Join(err, m.recordRuleFiles()); err != nil {
		return confsync.Plan{}, err
	}
	files := m.watchConfigFiles()
	repaired := ""
	if reloaded && m.InPlace == nil {
		repaired = m.lastGood().repair(ctx, files, old)
	}
	found, err := files.Values()
	if err != nil {
		c.invalid = err.Error()
		return confsync.Plan{}, err
	}
	plan := confsync.Merge(old, confsync.Input{
		Cluster: *c.last, Node: m.Incarnation, Name: m.Node, ID: rand.Uint64(),
		Found: found, Mounted: files.Mounted(), Reloaded: reloaded, Retry: !c.retried, Drop: drop,
		Check: func(base cluster.ConfigValues, edits cluster.ConfigEdits) error {
			if m.InPlace != nil {
				return nil
			}
			return m.checkConfig(ctx, files, base, edits)
		},
	})
	if len(plan.TakeBack) == 0 && (c.refusalExpired() || c.refusalOutdated(old, plan.Record)) {
		plan.Record.Refused = ""
	}
	plan.Record.Refused, m.fallback.note = cmp.Or(repaired, m.fallback.note, plan.Record.Refused), ""
	plan.Reload = plan.Reload || len(files.Changed) > 0
	if m.InPlace != nil { // the user's own edits wait for the user's reload
		plan.Reload = len(plan.Write) > 0
	}
	if err := errors.Join(files.Apply(plan.TakeBack, true), m.keepReplacedRules(files, plan.Write, old), files.Apply(plan.Write, false)); err != nil {
		return plan, err
	}
	before := c.record
	if err := m.commitConfig(old, plan.Record, files, plan.Write); err != nil {
		return plan, err
	}
	m.logConfigChanges(before, plan)
	c.retried, c.failures = true, 0
	if m.running() {
		m.judgeFiles(ctx, files)
	}
	// Again means that Postgres could not be asked about some edits.
	if plan.Again || c.invalid != "" {
		c.retryAt = time.Now().Add(configRetry)
	}
	return plan, nil
}

// keepReplacedRules saves a pg_hba.conf or pg_ident.conf with content that the cluster never had, before it is replaced.
func (m *Manager) keepReplacedRules(files *confsync.Files, write cluster.ConfigEdits, old *confsync.Record) error {
	for k := range write {
		if k.IsSetting() || old == nil || old.Node != m.Incarnation {
			continue
		}
		if text, err := files.Text(k.File()); err == nil && !cluster.SameValue(k, &text, old.Base.Get(k)) && !cluster.SameValue(k, &text, write[k]) {
			path := files.Paths[k.File()] + ".replaced"
			m.Log.Warn("a file of this node is replaced by the cluster's", "copy", path)
			if err := m.Save(path, []byte(confsync.FromText(text))); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *Manager) logConfigChanges(before confsync.Record, plan confsync.Plan) {
	now, log := plan.Record, m.Log
	if len(plan.Write) > 0 {
		log.Info("the cluster's configuration is applied", "version", now.Version, "changed", plan.Write.Names())
	}
	if now.Refused != "" && (now.Refused != before.Refused || len(plan.TakeBack) > 0) {
		m.config.refusedAt = time.Now()
		log.Warn("a change of the configuration was taken back", "reason", now.Refused)
	}
	for k, why := range now.Held {
		if before.Held[k] != why {
			log.Warn("this node does not use a value of the cluster's configuration", "name", k.Name(), "reason", why)
		}
	}
}

// loadConfigRecord reads the record, nil if there is none, and completes a write that a crash has interrupted.
func (m *Manager) loadConfigRecord() (*confsync.Record, error) {
	var r confsync.Record
	text, err := os.ReadFile(m.dataFile(datadir.ConfigRecordFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case json.Unmarshal(text, &r) != nil:
		m.Log.Warn("a damaged file is ignored: this node keeps the values in which it differs from the cluster", "path", m.dataFile(datadir.ConfigRecordFile))
		return nil, nil //nolint:nilerr // like a missing record, which the next round writes
	case len(r.Writing) > 0 && r.Node == m.Incarnation:
		files := m.configFiles()
		if err := files.Apply(r.Writing, false); err != nil {
			return nil, err
		}
		if err := m.writeUserFiles(files); err != nil {
			return nil, err
		}
	}
	return &r, nil
}

// commitConfig stores a record and the changed files. The record comes first and names the edits, so that after a crash
// they are not mistaken for a user's (PROTOCOL 21.2).
func (m *Manager) commitConfig(old *confsync.Record, r confsync.Record, files *confsync.Files, edits cluster.ConfigEdits) error {
	// Few editors sync. If a power cut took an edit back after the record had it, that would be the next edit, for all nodes.
	if old == nil || !maps.Equal(old.Seen, r.Seen) {
		if err := durable.Sync(slices.Collect(maps.Keys(m.config.watched.user))...); err != nil {
			return err
		}
	}
	// After a crash from here on, loadConfigRecord finds these edits and writes them again.
	if len(edits) > 0 {
		intent := r
		intent.Writing = edits
		if err := m.saveConfigRecord(intent); err != nil {
			return err
		}
	}
	if err := m.writeUserFiles(files); err != nil {
		return err
	}
	if len(edits) > 0 || old == nil || encodeRecord(*old) != encodeRecord(r) {
		if err := m.saveConfigRecord(r); err != nil {
			return err
		}
	}
	m.config.record = r
	return nil
}

// encodeRecord is the record as it is stored, where empty and absent are the same.
func encodeRecord(r confsync.Record) string {
	text, _ := json.Marshal(r) // plain values: it cannot fail
	return string(text)
}

func (m *Manager) saveConfigRecord(r confsync.Record) error {
	return m.Save(m.dataFile(datadir.ConfigRecordFile), []byte(encodeRecord(r)))
}

// errEditedMeanwhile means that a file was not written, because somebody else is changing it.
var errEditedMeanwhile = errors.New("it is being edited")

// writeUserFiles writes the changes of files. ALTER SYSTEM holds a lock that we cannot take, so a file that has changed
// since it was read is left to the next round.
func (m *Manager) writeUserFiles(files *confsync.Files) error {
	source, watching := files.Source.(*watchedFiles)
	for _, path := range slices.Sorted(maps.Keys(files.Changed)) {
		staged := path + ".pgquorum" // ALTER SYSTEM uses .tmp
		if err := cmp.Or(makeDirs(filepath.Dir(path)), m.Save(staged, []byte(files.Changed[path]))); err != nil {
			return err
		}
		altering := time.Since(fswatch.StampOf(path+".tmp").Modified) < configRetry && filepath.Base(path) == string(cluster.FileAuto)
		if altering || (watching && source.changedSinceRead(path)) {
			return errors.Join(fmt.Errorf("write %s: %w", path, errEditedMeanwhile), os.Remove(staged))
		}
		if err := durable.Rename(staged, path); err != nil {
			return err
		}
		if watching {
			source.stamp(path)
		}
	}
	files.Changed = nil
	return nil
}

// makeDirs durably creates the directory of an included file.
func makeDirs(dir string) error {
	if fsinfo.HasEntry(dir) {
		return nil
	}
	return cmp.Or(makeDirs(filepath.Dir(dir)), os.Mkdir(dir, 0o700), durable.SyncDir(filepath.Dir(dir)))
}

// syncBeforeStart is the round before a start. A failure must not prevent that.
func (m *Manager) syncBeforeStart(ctx context.Context) {
	c := &m.config
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cluster.Load() == nil {
		return
	}
	err := errors.Join(m.importSettings(), m.importRules(ruleFiles...))
	if err == nil {
		_, err = m.mergeConfig(ctx, true, nil)
	}
	c.unread = false
	if err != nil {
		m.Log.Warn("postgres starts without the cluster's newest configuration", "err", err)
		c.last = nil
	}
}

// recordStart remembers the settings with which Postgres has started.
func (m *Manager) recordStart() {
	c := &m.config
	c.mu.Lock()
	defer c.mu.Unlock()
	c.invalid, c.running, c.renewedAt = "", runningSettings{checked: true}, time.Now()
	if c.record.Node == 0 {
		return
	}
	if settings := c.record.Settings(); !maps.Equal(settings, c.record.Started) {
		c.record.Started = settings
		m.logConfigFailure(m.saveConfigRecord(c.record))
	}
}

// ApplyRestored gives a restored data directory the cluster's configuration at the time of the target. Its files
// are older, and may have the own values of the node that made the backup (PROTOCOL 21.8).
func (m *Manager) ApplyRestored() error {
	var restored cluster.ConfigVersion
	path := m.dataFile(datadir.RestoredConfigFile)
	record, err := m.loadConfigRecord()
	if err != nil {
		return err
	}
	if text, err := os.ReadFile(path); err == nil && json.Unmarshal(text, &restored) != nil {
		return fmt.Errorf("read %s: it is damaged", path)
	}
	// The record comes from the base backup, and may have a later version than the restore has found.
	if record != nil && record.Version > restored.Version {
		restored = cluster.ConfigVersion{Version: record.Version, Values: record.Base}
	}
	files := m.configFiles()
	if found, err := files.Values(); restored.Version > 0 && err == nil {
		if err := files.Apply(confsync.Adopt(found, restored.Values, files.Mounted()), false); err != nil {
			return err
		}
	}
	if err := m.writeUserFiles(files); err != nil {
		return err
	}
	return durable.Remove(path)
}
